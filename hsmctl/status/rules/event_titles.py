"""Gives events of CloudTrail and of the HSMs' audit logs short titles in plain words, for the terminal UI.

`CreateHsm` becomes "HSM added", and the opcode `CN_DELETE_USER` "user bob deleted". The title of a failure never reads
as if the action had happened: it is "could not delete user bob".
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from hsmctl.cluster.rules.audit_log import OPCODES, SUCCESS, AuditEntry

_CALL_TITLES: Mapping[str, str] = {
    "CreateCluster": "cluster created",
    "InitializeCluster": "cluster initialized",
    "ModifyCluster": "cluster settings changed",
    "DeleteCluster": "cluster deleted",
    "CreateHsm": "HSM added",
    "DeleteHsm": "HSM deleted",
    "CopyBackupToRegion": "backup copied to another region",
    "DeleteBackup": "backup deleted",
    "RestoreBackup": "backup undeleted",
    "ModifyBackupAttributes": "backup retention changed",
    "PutResourcePolicy": "backup sharing changed",
    "DeleteResourcePolicy": "backup sharing ended",
    "TagResource": "tags set",
    "UntagResource": "tags removed",
    "CreateTags": "tags set",
    "DeleteTags": "tags removed",
    "CreateSecurityGroup": "security group created",
    "CreateNetworkInterface": "network interface created",
    "DeleteNetworkInterface": "network interface deleted",
    "ModifyNetworkInterfaceAttribute": "network interface changed",
    "ModifySecurityGroupRules": "security group rules changed",
    "AuthorizeSecurityGroupIngress": "inbound security group rule added",
    "AuthorizeSecurityGroupEgress": "outbound security group rule added",
    "RevokeSecurityGroupIngress": "inbound security group rule removed",
    "RevokeSecurityGroupEgress": "outbound security group rule removed",
}
_USER_OPCODE_TITLES: Mapping[str, tuple[str, str]] = {
    "CN_CREATE_USER": ("crypto user {} created", "create crypto user {}"),
    "CN_CREATE_CO": ("admin {} created", "create admin {}"),
    "CN_CREATE_APPLIANCE_USER": ("appliance user {} created", "create appliance user {}"),
    "CN_DELETE_USER": ("user {} deleted", "delete user {}"),
    "CN_CHANGE_PSWD": ("password of {} changed", "change the password of {}"),
}
_OPCODE_TITLES: Mapping[str, tuple[str, str]] = {
    **_USER_OPCODE_TITLES,
    "CN_GENERATE_KEY": ("key {} generated", "generate key {}"),
    "CN_GENERATE_KEY_PAIR": ("key pair {} generated", "generate key pair {}"),
    "CN_CREATE_OBJECT": ("public key {} imported", "import public key {}"),
    "CN_MODIFY_OBJECT": ("attribute of key {} changed", "change an attribute of key {}"),
    "CN_DESTROY_OBJECT": ("session key {} destroyed", "destroy session key {}"),
    "CN_TOMBSTONE_OBJECT": ("key {} deleted", "delete key {}"),
    "CN_SHARE_OBJECT": ("key {} shared or unshared", "share or unshare key {}"),
    "CN_WRAP_KEY": ("key {} wrapped (exported)", "wrap key {}"),
    "CN_NIST_AES_WRAP": ("wrapping key {} used", "use wrapping key {}"),
    "CN_UNWRAP_KEY": ("key {} unwrapped (imported)", "unwrap key {}"),
    "CN_DERIVE_KEY": ("key {} derived", "derive key {}"),
    "CN_EXTRACT_MASKED_OBJECT_USER": ("key {} copied to another HSM", "copy key {} to another HSM"),
    "CN_INSERT_MASKED_OBJECT_USER": ("key {} copied from another HSM", "copy key {} from another HSM"),
}
"""For each opcode about a user or key, the title if it succeeded, and the words after "could not"."""


def call_title(operation: str, error: str) -> str:
    """Return the title of a call to an AWS API. `error` is why it was refused; empty if it succeeded."""
    words = " ".join(re.findall(r"[A-Z]?[a-z0-9]+|[A-Z]+(?![a-z])", operation)).lower().replace("hsm", "HSM")
    if error:
        return f"could not {words}: {error}"
    return _CALL_TITLES.get(operation, words)


def entry_subject(entry: AuditEntry) -> str:
    """Return the key handle in hex or the user name that an audit log entry is about; empty if it has neither."""
    if entry.handles:
        return f"{entry.handles[0]:#x}"
    if entry.opcode in _USER_OPCODE_TITLES:
        return entry.user
    return ""


def entry_title(entry: AuditEntry) -> str:
    """Return the title of an audit log entry."""
    has_failed = entry.code != SUCCESS
    if entry.opcode in _OPCODE_TITLES and (subject := entry_subject(entry)):
        success_template, attempt_template = _OPCODE_TITLES[entry.opcode]
        if has_failed:
            return f"could not {attempt_template.format(subject)}"
        return success_template.format(subject)
    title = OPCODES.get(entry.opcode, f"HSM command {entry.opcode}")
    if not has_failed:
        return title
    if entry.opcode == "CN_LOGIN":
        return "login failed"
    return f"failed: {title}"
