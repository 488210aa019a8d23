"""Gives events short titles in plain words, for `timeline` and the terminal UI.

Every title begins with its outcome, so that a line which is cut at its end stays true. `CreateHsm` becomes "added HSM",
the opcode `CN_DELETE_USER` "deleted user bob", and its failure "could not delete user bob".
"""

import re
from collections.abc import Mapping
from typing import Any

from hsmctl.base.pem import from_hex
from hsmctl.cluster.rules.audit_log import SUCCESS, AuditEntry
from hsmctl.cluster.rules.past_drills import DRILL_RECORD_KIND
from hsmctl.token.rules.key import text

KEY_DELETED = "key-deleted"
"""The kind of the journal's record of a deleted key, public key or certificate."""

_CALL_TITLES: Mapping[str, str] = {
    "CreateCluster": "created cluster",
    "InitializeCluster": "initialized cluster",
    "ModifyCluster": "changed cluster settings",
    "DeleteCluster": "deleted cluster",
    "CreateHsm": "added HSM",
    "DeleteHsm": "deleted HSM",
    "CopyBackupToRegion": "copied backup to another region",
    "DeleteBackup": "deleted backup",
    "RestoreBackup": "undeleted backup",
    "ModifyBackupAttributes": "changed backup retention",
    "PutResourcePolicy": "changed backup sharing",
    "DeleteResourcePolicy": "ended backup sharing",
    "TagResource": "set tags",
    "UntagResource": "removed tags",
    "CreateTags": "set tags",
    "DeleteTags": "removed tags",
    "CreateSecurityGroup": "created security group",
    "CreateNetworkInterface": "created network interface",
    "DeleteNetworkInterface": "deleted network interface",
    "ModifyNetworkInterfaceAttribute": "changed network interface",
    "ModifySecurityGroupRules": "changed security group rules",
    "AuthorizeSecurityGroupIngress": "added inbound security group rule",
    "AuthorizeSecurityGroupEgress": "added outbound security group rule",
    "RevokeSecurityGroupIngress": "removed inbound security group rule",
    "RevokeSecurityGroupEgress": "removed outbound security group rule",
}
_SERVICE_TITLES: Mapping[str, str] = {
    "DeleteBackup": "deleted backup by the retention policy",
    "BackupDeletedPermanently": "deleted backup permanently",
    "MigrationStart": "started migration of the HSM type",
    "MigrationEnd": "finished migration of the HSM type",
    "RollbackStart": "started rollback of the HSM type",
    "RollbackEnd": "finished rollback of the HSM type",
}
_USER_ACTIONS: Mapping[str, str] = {
    "CN_CREATE_USER": "create crypto user {}",
    "CN_CREATE_CO": "create admin {}",
    "CN_CREATE_APPLIANCE_USER": "create appliance user {}",
    "CN_DELETE_USER": "delete user {}",
    "CN_CHANGE_PSWD": "change the password of {}",
}
_ACTIONS: Mapping[str, str] = {
    **_USER_ACTIONS,
    "CN_LOGIN": "log in",
    "CN_LOGOUT": "log out",
    **dict.fromkeys(("CN_APP_FINALIZE", "CN_CLOSE_SESSION", "CN_SESSION_CLOSE"), "end session"),
    "CN_CLOSE_PARTITION_SESSIONS": "end all sessions",
    "CN_ENCRYPT_SESSION_V2": "open secure channel",
    "CN_SET_M_VALUE": "set quorum value",
    "CN_GET_TOKEN": "request quorum token",
    "CN_APPROVE_TOKEN": "approve quorum token",
    "CN_DELETE_TOKEN": "delete quorum token",
    "CN_GENERATE_KEY": "generate key {}",
    "CN_GENERATE_KEY_PAIR": "generate key pair {}",
    "CN_CREATE_OBJECT": "import public key {}",
    "CN_MODIFY_OBJECT": "change attribute of key {}",
    "CN_DESTROY_OBJECT": "destroy session key {}",
    "CN_TOMBSTONE_OBJECT": "delete key {}",
    "CN_SHARE_OBJECT": "change sharing of key {}",
    "CN_WRAP_KEY": "export (wrap) key {}",
    "CN_NIST_AES_WRAP": "use wrapping key {}",
    "CN_UNWRAP_KEY": "import (unwrap) key {}",
    "CN_DERIVE_KEY": "derive key {}",
    "CN_EXTRACT_MASKED_OBJECT_USER": "copy key {} to another HSM",
    "CN_INSERT_MASKED_OBJECT_USER": "copy key {} from another HSM",
    "CN_CLONE_SOURCE_STAGE1": "clone users and keys to another HSM",
    **dict.fromkeys(("CN_CLONE_TARGET_INIT", "CN_CLONE_TARGET_STAGE1"), "clone users and keys from another HSM"),
    "CN_BACKUP_BEGIN": "start backup",
    "CN_BACKUP_END": "finish backup",
    "CN_RESTORE_BEGIN": "start restore",
    "CN_RESTORE_END": "finish restore",
    "CN_CERT_AUTH_STORE_CERT": "store certificate",
    "CN_INIT_TOKEN": "initialize HSM",
    "CN_GEN_PSWD_ENC_KEY": "generate password encryption key",
    "CN_INIT_DONE": "finish HSM initialization",
    "CN_ZEROIZE": "zeroize HSM: all keys and users",
    "CreateObject": "create certificate",
    "DestroyObject": "delete certificate",
    "SetAttributeValues": "change attribute of certificate",
}
"""What each opcode asks for, beginning with a verb. `{}` stands for its key or user."""
_IRREGULAR_PAST = {"log": "logged", "set": "set", "copy": "copied", "run": "ran"}
_INITIALIZATION_TITLES = {
    "csr fetched": "fetched the CSR",
    "identity verified": "verified the HSM's identity",
    "identity UNVERIFIED": "did not verify the HSM's identity",
    "InitializeCluster called": "sent the signed certificate to AWS",
    "InitializeCluster accepted": "accepted by AWS: the signed certificate",
}
"""The titles of the stages of an initialization, by the text that the journal stores."""
_RECORD_TITLES = {
    "hold-set": "set a hold",
    "hold-released": "released the hold",
    "lock-break": "broke the lock",
    "manifest-signed": "signed a manifest",
}


def call_title(operation: str, error: str, *, by_service: bool) -> str:
    """Return the title of a call to an AWS API. `error` is why it was refused; empty if it succeeded."""
    words = " ".join(re.findall(r"[A-Z]?[a-z0-9]+|[A-Z]+(?![a-z])", operation)).lower().replace("hsm", "HSM")
    if error:
        return f"could not {words}: {error}"
    if by_service and operation in _SERVICE_TITLES:
        return _SERVICE_TITLES[operation]
    return _CALL_TITLES.get(operation, f"done: {words}")


def entry_subject(entry: AuditEntry) -> str:
    """Return the key handle in hex or the user name that an audit log entry is about; empty if it has neither."""
    if entry.handles:
        return f"{entry.handles[0]:#x}"
    if entry.opcode in _USER_ACTIONS:
        return entry.user
    return ""


def entry_title(entry: AuditEntry) -> str:
    """Return the title of an audit log entry."""
    return opcode_title(entry.opcode, entry_subject(entry), has_failed=entry.code != SUCCESS)


def opcode_title(opcode: str, subject: str = "", *, has_failed: bool = False) -> str:
    """Return the title of a command to an HSM; without a subject, that of several such commands."""
    action = _ACTIONS.get(opcode, f"run HSM command {opcode}").replace(" {}", f" {subject}".rstrip())
    if has_failed:
        return f"could not {action}"
    verb, _, rest = action.partition(" ")
    past = _IRREGULAR_PAST.get(verb, f"{verb.removesuffix('e')}ed")
    return f"{past} {rest}"


def record_title(record: Mapping[str, Any]) -> str:
    """Return the title of a record of the journal; empty if its own text already begins with the outcome."""
    kind = record["kind"]
    what = str(record.get("what", ""))
    if kind == KEY_DELETED:
        noun = "certificate" if record.get("class") == "certificate" else "key"
        return f"deleted {noun} {recorded_label(record)}"
    if kind == DRILL_RECORD_KIND and isinstance(result := record.get("result"), Mapping):
        return f"{result.get('verdict')}: restore test of {result.get('backup_id')}"
    if kind in _RECORD_TITLES:
        return ": ".join(filter(None, (_RECORD_TITLES[kind], str(record.get("reason") or ""))))
    if what.startswith("CSR signed"):
        return what.replace("CSR signed", "signed the CSR", 1)
    return _INITIALIZATION_TITLES.get(what, "")


def recorded_label(record: Mapping[str, Any]) -> str:
    """Return the label of the key in a record of the journal, which has it in hex."""
    return text(from_hex(str(record.get("label"))) or b"without a label")
