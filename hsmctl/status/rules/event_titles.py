"""What an event of CloudTrail or an audit log is called where there is no room for API names and opcodes."""

from __future__ import annotations

import re
from collections.abc import Mapping

from hsmctl.cluster.rules.audit_log import OPCODES, SUCCESS, AuditEntry

_CALLS: Mapping[str, str] = {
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
_USER_COMMANDS: Mapping[str, tuple[str, str]] = {
    "CN_CREATE_USER": ("crypto user {} created", "create crypto user {}"),
    "CN_CREATE_CO": ("admin {} created", "create admin {}"),
    "CN_CREATE_APPLIANCE_USER": ("appliance user {} created", "create appliance user {}"),
    "CN_DELETE_USER": ("user {} deleted", "delete user {}"),
    "CN_CHANGE_PSWD": ("password of {} changed", "change the password of {}"),
}
_COMMANDS: Mapping[str, tuple[str, str]] = {
    **_USER_COMMANDS,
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
"""The opcodes about a user or a key: what was done, and what was tried."""


def call_title(operation: str, error: str) -> str:
    """The title of a call of an AWS API. One that was refused is never told as done."""
    words = " ".join(re.findall(r"[A-Z]?[a-z0-9]+|[A-Z]+(?![a-z])", operation)).lower().replace("hsm", "HSM")
    if error:
        return f"could not {words}: {error}"
    return _CALLS.get(operation, words)


def entry_subject(entry: AuditEntry) -> str:
    """The key or the user that an entry of an audit log is about; empty if it names none."""
    if entry.handles:
        return f"{entry.handles[0]:#x}"
    if entry.opcode in _USER_COMMANDS:
        return entry.user
    return ""


def entry_title(entry: AuditEntry) -> str:
    """The title of an entry of an audit log. A command that failed is never told as done."""
    has_failed = entry.code != SUCCESS
    if entry.opcode in _COMMANDS and (subject := entry_subject(entry)):
        done, tried = _COMMANDS[entry.opcode]
        if has_failed:
            return f"could not {tried.format(subject)}"
        return done.format(subject)
    title = OPCODES.get(entry.opcode, f"HSM command {entry.opcode}")
    if not has_failed:
        return title
    if entry.opcode == "CN_LOGIN":
        return "login failed"
    return f"failed: {title}"
