"""Parses the entries of an HSM's audit log, and finds missing entries and missed changes.

The texts come from CloudWatch Logs (user guide, interpreting audit logs). Each HSM has its own log stream. Its entries
are numbered from 0 without gaps: a missing number means that an entry was lost or is late. The log holds management
commands only, never the use of a key. Certificate storage has one more stream, which is named after the cluster; its
events are JSON, and have no numbers.

Entries have two layouts: that of the user guide, and one that AWS's own parser knows (aws-samples,
siem-on-amazon-opensearch-service), with `Key Handle`, `Target User Name` and `User id`.

`cloudhsm-cli` reports that HSMs disagree about a user, but not which one is wrong. `find_missed_changes` compares the
logs to see which HSM a change did not reach. An entry can also be lost or late, so the result is only inferred, and an
HSM with gaps in its log is left out.
"""

import json
import re
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from itertools import pairwise

SUCCESS = 0
NO_CODE = -1
"""The code of a response that has no number."""
_USECS = re.compile(r"usecs:\s*(\d{1,17})(?!\d)")

OPCODES: Mapping[str, str] = {
    "CN_LOGIN": "login",
    "CN_LOGOUT": "logout",
    "CN_APP_FINALIZE": "session ended",
    "CN_CLOSE_SESSION": "session ended",
    "CN_SESSION_CLOSE": "session ended",
    "CN_CLOSE_PARTITION_SESSIONS": "all sessions ended",
    "CN_ENCRYPT_SESSION_V2": "secure channel opened",
    "CN_CREATE_USER": "crypto user created",
    "CN_CREATE_CO": "admin created",
    "CN_CREATE_APPLIANCE_USER": "appliance user created",
    "CN_DELETE_USER": "user deleted",
    "CN_CHANGE_PSWD": "password changed",
    "CN_SET_M_VALUE": "quorum value set",
    "CN_GET_TOKEN": "quorum token requested",
    "CN_APPROVE_TOKEN": "quorum token approved",
    "CN_DELETE_TOKEN": "quorum token deleted",
    "CN_GENERATE_KEY": "key generated",
    "CN_GENERATE_KEY_PAIR": "key pair generated",
    "CN_CREATE_OBJECT": "public key imported",
    "CN_MODIFY_OBJECT": "key attribute changed",
    "CN_DESTROY_OBJECT": "session key destroyed",
    "CN_TOMBSTONE_OBJECT": "token key deleted",
    "CN_SHARE_OBJECT": "key shared or unshared",
    "CN_WRAP_KEY": "key wrapped (exported)",
    "CN_NIST_AES_WRAP": "wrapping key used",
    "CN_UNWRAP_KEY": "key unwrapped (imported)",
    "CN_DERIVE_KEY": "key derived",
    "CN_EXTRACT_MASKED_OBJECT_USER": "key copied to another HSM",
    "CN_INSERT_MASKED_OBJECT_USER": "key copied from another HSM",
    "CN_CLONE_SOURCE_STAGE1": "users and keys cloned to another HSM",
    "CN_CLONE_TARGET_INIT": "users and keys cloned from another HSM",
    "CN_CLONE_TARGET_STAGE1": "users and keys cloned from another HSM",
    "CN_BACKUP_BEGIN": "backup started",
    "CN_BACKUP_END": "backup finished",
    "CN_RESTORE_BEGIN": "restore started",
    "CN_RESTORE_END": "restore finished",
    "CN_CERT_AUTH_STORE_CERT": "certificate stored",
    "CN_INIT_TOKEN": "HSM initialized",
    "CN_GEN_PSWD_ENC_KEY": "password encryption key generated",
    "CN_INIT_DONE": "HSM initialization finished",
    "CN_ZEROIZE": "ZEROIZED: all keys and users deleted",
    "CreateObject": "certificate created",
    "DestroyObject": "certificate deleted",
    "SetAttributeValues": "certificate attribute changed",
}
"""Descriptions of opcodes (user guide, audit log reference); other opcodes are shown by name."""

LOGIN = "CN_LOGIN"
CREATES = frozenset({"CN_GENERATE_KEY", "CN_GENERATE_KEY_PAIR", "CN_UNWRAP_KEY", "CN_CREATE_OBJECT", "CN_DERIVE_KEY"})
"""Opcodes that make a key. They do not say whether it is a token key or a session key."""
INSERT = "CN_INSERT_MASKED_OBJECT_USER"
COPIES = frozenset({"CN_EXTRACT_MASKED_OBJECT_USER", INSERT})
"""Opcodes with which a client copies a new token key to the other HSMs."""
TOMBSTONE = "CN_TOMBSTONE_OBJECT"
DESTROY_SESSION_KEY = "CN_DESTROY_OBJECT"
_ABOUT_A_KEY = frozenset({*CREATES, *COPIES, TOMBSTONE, DESTROY_SESSION_KEY})
CHANGES_A_USER = frozenset({"CN_CREATE_USER", "CN_CREATE_CO", "CN_DELETE_USER", "CN_CHANGE_PSWD"})
_ABOUT_A_USER = frozenset({LOGIN, *CHANGES_A_USER})
_HANDLE_FIELDS = ("Priv/Secret Key Handle", "Key Handle", "Public Key Handle")
FIELDS_FOR: Mapping[str, tuple[str, ...]] = {
    "response": ("Response",),
    "key handle": _HANDLE_FIELDS,
    "user name": ("User Name", "Target User Name"),
}
"""For each value of `AuditEntry.lacks`, the log fields in which `parse_audit_entry` looks for it."""

SESSIONS = frozenset(
    {
        *("CN_LOGIN", "CN_LOGOUT", "CN_APP_FINALIZE", "CN_CLOSE_SESSION", "CN_SESSION_CLOSE"),
        "CN_ENCRYPT_SESSION_V2",
    }
)
"""Opcodes that every connection logs; they change nothing."""

ROUTINE = frozenset({*SESSIONS, *CREATES, *COPIES, DESTROY_SESSION_KEY, "CN_NIST_AES_WRAP"})
"""Opcodes that an application may log with every request."""

ALARMING = frozenset(
    {
        *("CN_ZEROIZE", "CN_CREATE_CO", "CN_DELETE_USER", "CN_CHANGE_PSWD", "CN_SET_M_VALUE"),
        *("CN_WRAP_KEY", "CN_SHARE_OBJECT", "CN_TOMBSTONE_OBJECT"),
    }
)
"""Opcodes of changes that an operator should be able to explain."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditEntry:
    """One entry of an HSM's audit log."""

    at: datetime
    sequence: int
    opcode: str
    """The name of the command without its number, such as CN_LOGIN."""
    code: int
    """The HSM's return code; 0 is success."""
    response: str
    user: str = ""
    """The user who logs in or out, or who is changed."""
    user_type: str = ""
    handles: tuple[int, ...] = ()
    """Handles of the keys concerned. cloudhsm-cli shows them as key references, in hexadecimal."""
    certificate: int | None = None
    """The handle of the certificate, in the stream of certificate storage."""
    session: int = 0
    """The handle of the session that sent the command; 0 if it is unknown."""
    actor_id: str = ""
    """The number of the user who sent the command; only in the second layout."""
    actor: str = field(default="", compare=False)
    """The user who sent the command, if the entry or a login shows it."""
    is_actor_inferred: bool = field(default=False, compare=False)
    """Whether the actor was concluded from a login in another session."""
    field_names: tuple[str, ...] = field(default=(), compare=False)
    """The names of its fields, as they were logged."""
    lacks: tuple[str, ...] = field(default=(), compare=False)
    """What hsmctl needs of this opcode and could not read: "response", "key handle" or "user name"."""
    follows_unread: bool = field(default=False, compare=False)
    """Whether the entries right before this one were not fetched, so that their absence is no gap."""


@dataclass(frozen=True, slots=True)
class MissingEntries:
    """A run of entries that an HSM's log lacks, from sequence number `first` to `last` inclusive."""

    first: int
    last: int
    after: datetime
    """Time of the entry before them."""
    before: datetime
    """Time of the entry after them."""


def parse_audit_entry(text: str) -> AuditEntry:
    """Parse an entry from CloudWatch Logs: lines of `Name: Value`, split at the first colon.

    Raises:
        ValueError: the text is not an audit log entry.
    """
    if text.lstrip().startswith("{"):
        return _parse_certificate_entry(text)
    fields = {name.strip(): value.strip() for name, _, value in (line.partition(":") for line in text.splitlines())}
    usecs = _USECS.search(fields.get("Time", ""))
    if usecs is None or "Sequence No" not in fields or "Opcode" not in fields:
        raise ValueError("no audit log entry")
    code, _, response = fields.get("Response", "").partition(":")
    return_code = NO_CODE
    if code.strip().isdecimal():
        return_code = int(code)
    opcode = fields["Opcode"].partition(" ")[0]
    handles = tuple(dict.fromkeys(filter(None, (_parse_number(fields.get(name, "")) for name in _HANDLE_FIELDS))))
    user = fields.get("User Name", "")
    actor = ""
    # If the entry has a target user or is about a key, its `User Name` is the sender of the command, not its object.
    if "Target User Name" in fields or (handles and opcode not in _ABOUT_A_USER):
        actor = user
        user = fields.get("Target User Name", "")
    is_lacking = {
        "response": return_code == NO_CODE,
        "key handle": return_code == SUCCESS and opcode in _ABOUT_A_KEY and not handles,
        "user name": return_code == SUCCESS and opcode in _ABOUT_A_USER and not user,
    }
    return AuditEntry(
        at=datetime.fromtimestamp(int(usecs[1]) / 1_000_000, UTC),
        sequence=int(fields["Sequence No"], 16),
        opcode=opcode,
        code=return_code,
        response=response.strip().removeprefix("HSM Error:").removeprefix("HSM Return:").strip(),
        user=user,
        user_type=fields.get("Target User Type", fields.get("User Type", "")).partition(" ")[0],
        handles=handles,
        session=_parse_number(fields.get("Session Handle", "")),
        actor_id=fields.get("User id", ""),
        actor=actor,
        field_names=_intern_field_names(tuple(filter(None, fields))),
        lacks=tuple(name for name in is_lacking if is_lacking[name]),
    )


def _parse_number(text: str) -> int:
    """Return the value of a decimal number, or of one with 0x; 0 if the text is neither."""
    try:
        return int(text, 16 if text.startswith("0x") else 10)
    except ValueError:
        return 0


@lru_cache(maxsize=256)
def _intern_field_names(names: tuple[str, ...]) -> tuple[str, ...]:
    """Return one tuple for all entries with the same fields, to save memory."""
    return names


def _parse_certificate_entry(text: str) -> AuditEntry:
    """Parse an event of certificate storage (user guide, certificate storage audit logs)."""
    try:
        fields = json.loads(text)
        handle = fields.get("object_handle")
        response = str(fields["response"])
        return AuditEntry(
            at=datetime.fromtimestamp(fields["timestamp"] / 1000, UTC),
            sequence=0,
            opcode=str(fields["op_code"]),
            code=SUCCESS if response == "OK" else NO_CODE,
            response=response,
            certificate=handle if isinstance(handle, int) else None,
            field_names=_intern_field_names(tuple(fields)),
        )
    except (KeyError, OSError, OverflowError, RecursionError, TypeError, ValueError) as error:
        raise ValueError("no audit log entry") from error


def find_missing_entries(entries: Sequence[AuditEntry]) -> Iterator[MissingEntries]:
    """Yield the runs of sequence numbers that are missing between the entries of one HSM.

    Numbers before the first entry do not count.
    """
    ordered = sorted(entries, key=lambda entry: entry.sequence)
    for earlier, later in pairwise(ordered):
        if later.sequence > earlier.sequence + 1 and not later.follows_unread:
            yield MissingEntries(earlier.sequence + 1, later.sequence - 1, earlier.at, later.at)


WRITES = frozenset({"CN_CREATE_USER", "CN_CREATE_CO", "CN_DELETE_USER", "CN_CHANGE_PSWD", "CN_SET_M_VALUE"})
"""Opcodes of changes that cloudhsm-cli sends to each HSM itself; CloudHSM does not copy them."""

SAME_CHANGE_WITHIN = timedelta(seconds=30)
"""Longest time between two HSMs' entries for one change: the client writes to one HSM after the other."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MissedChange:
    """A change that other HSMs logged and this one did not."""

    hsm_id: str
    at: datetime
    """When the other HSMs logged it."""
    what: str
    """Description of the change."""
    user: str
    """The user that was changed; empty if the change concerns no user."""
    others: int
    """Number of HSMs that logged it."""


def find_missed_changes(logs: Mapping[str, Sequence[AuditEntry]]) -> tuple[MissedChange, ...]:
    """Return the changes of users and quorum values that some HSMs did not log, oldest first.

    Args:
        logs: By HSM id, the entries of all HSMs for the same period.
    """
    complete_logs = {
        hsm_id: entries for hsm_id, entries in logs.items() if entries and not any(find_missing_entries(entries))
    }
    return tuple(sorted(_compare_complete_logs(complete_logs), key=lambda change: (change.at, change.hsm_id)))


def _compare_complete_logs(logs: Mapping[str, Sequence[AuditEntry]]) -> Iterator[MissedChange]:
    """Yield, for each successful change in one log, a `MissedChange` for each HSM that lacks it.

    Entries of two HSMs are the same change if they have the same opcode and changed user, and are at most
    `SAME_CHANGE_WITHIN` apart. Each HSM is reported only once for an opcode and user.
    """
    first_entry_times = {hsm_id: min(entry.at for entry in entries) for hsm_id, entries in logs.items()}
    write_times = {hsm_id: _times_of_writes(entries) for hsm_id, entries in logs.items()}
    reported: set[tuple[str, str, str]] = set()
    for hsm_id, entries in logs.items():
        for entry in filter(_is_write, entries):
            logged_by = {
                other
                for other, times in write_times.items()
                if _has_time_near(entry.at, times[entry.opcode, entry.user])
            }
            if hsm_id != min(logged_by):
                continue  # each change is taken from one HSM's log only
            for other in logs.keys() - logged_by:
                # An HSM without an earlier entry may be newer than the change: it started with a copy of the users.
                existed = first_entry_times[other] < entry.at
                if existed and (other, entry.opcode, entry.user) not in reported:
                    reported.add((other, entry.opcode, entry.user))
                    yield MissedChange(
                        hsm_id=other, at=entry.at, what=OPCODES[entry.opcode], user=entry.user, others=len(logged_by)
                    )


def _is_write(entry: AuditEntry) -> bool:
    return entry.opcode in WRITES and entry.code == SUCCESS


def _times_of_writes(entries: Sequence[AuditEntry]) -> Mapping[tuple[str, str], list[datetime]]:
    """Return the sorted times of the successful changes, by opcode and changed user."""
    times = defaultdict(list)
    for entry in sorted(filter(_is_write, entries), key=lambda write: write.at):
        times[entry.opcode, entry.user].append(entry.at)
    return times


def _has_time_near(moment: datetime, times: Sequence[datetime]) -> bool:
    """Return whether one of the sorted times is close enough to `moment` to be of the same change."""
    return bisect_left(times, moment - SAME_CHANGE_WITHIN) < bisect_right(times, moment + SAME_CHANGE_WITHIN)
