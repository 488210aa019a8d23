"""Writes the audit logs of the emulated HSMs in the format that CloudHSM delivers to CloudWatch Logs.

The supervisor passes the events of each HSM process to `AuditTrail`, and the emulated CloudWatch Logs reads the entries
back. Each HSM has one stream, numbered without gaps; an `HsmPlace` gives the ids of the HSM and its cluster. Entries
follow the user guide (interpreting audit logs), so operations that use a key are not logged. Certificate storage has
its own stream, which is named after the cluster and holds JSON.
"""

import json
import os
import secrets
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from zlib import crc32

from hsmctl.lab.hsm.key_attributes import reference
from hsmctl.lab.hsm.user import UserRole
from hsmctl.lab.hsm_processes import HsmPlace

_NO_LOG = "MINIMAL_LOG_ENTRY (0)"
_KEY_LOG = "MGMT_KEY_DETAILS_LOG (1)"
_USER_LOG = "MGMT_USER_DETAILS_LOG (2)"
_CRYPTO_USER = "CN_CRYPTO_USER (1)"
_ADMIN = "CN_CRYPTO_OFFICER (2)"
_APPLIANCE = "CN_APPLIANCE_USER (5)"
_UNACTIVATED = "CN_CRYPTO_PRE_OFFICER (6)"
_USER_TYPES: Mapping[str, str] = {
    UserRole.CRYPTO_USER: _CRYPTO_USER,
    UserRole.ADMIN: _ADMIN,
    UserRole.APPLIANCE: _APPLIANCE,
    UserRole.UNACTIVATED: _UNACTIVATED,
}
_THIS_BOOT = "Reboot counter : 0x1"
_EARLIER_BOOT = "Reboot counter : 0x0"
"""Marks backdated entries. They have their own sequence numbers, so no period of the log has a gap."""
_DAY = 86_400
_SERVICE_SESSION = 0x1004001
"""The session handle of entries that no user caused."""
_USER_OPCODES = ("CN_CREATE_USER", "CN_CREATE_CO", "CN_CREATE_APPLIANCE_USER", "CN_DELETE_USER", "CN_CHANGE_PSWD")
_SUCCESS = "0:HSM Return: SUCCESS"
_RESPONSES: Mapping[str, str] = {
    "CKR_OK": _SUCCESS,
    "CKR_PIN_INCORRECT": "163:HSM Error: RET_USER_LOGIN_FAILURE",
    "CKR_PIN_LOCKED": "163:HSM Error: RET_USER_LOGIN_FAILURE",
}
_OPCODES: Mapping[str, str] = {
    "init": "CN_INIT_TOKEN (0x1)",
    "password key": "CN_GEN_PSWD_ENC_KEY (0x1d)",
    "appliance user": "CN_CREATE_APPLIANCE_USER (0xfc)",
    "init done": "CN_INIT_DONE (0x95)",
    "login": "CN_LOGIN (0xd)",
    "change password": "CN_CHANGE_PSWD (0x9)",
    "create user": "CN_CREATE_USER (0x3)",
    "create admin": "CN_CREATE_CO (0x4)",
    "delete user": "CN_DELETE_USER (0xa1)",
    "set value": "CN_SET_M_VALUE",
    "get token": "CN_GET_TOKEN",
    "approve token": "CN_APPROVE_TOKEN",
    "modify": "CN_MODIFY_OBJECT",
    "share": "CN_SHARE_OBJECT (0x12)",
    "wrapping key": "CN_NIST_AES_WRAP (0x1e)",
    "wrap": "CN_WRAP_KEY (0x1a)",
    "unwrap": "CN_UNWRAP_KEY (0x1b)",
    "generate key": "CN_GENERATE_KEY (0x17)",
    "generate pair": "CN_GENERATE_KEY_PAIR (0x19)",
    "extract": "CN_EXTRACT_MASKED_OBJECT_USER (0xf0)",
    "close session": "CN_CLOSE_SESSION",
    "destroy": "CN_TOMBSTONE_OBJECT",
    "destroy session key": "CN_DESTROY_OBJECT (0x11)",
    "begin backup": "CN_BACKUP_BEGIN",
    "end backup": "CN_BACKUP_END",
}


@dataclass(frozen=True, slots=True)
class HsmLogEntry:
    """One log entry."""

    milliseconds: int
    """The time of the entry, in milliseconds since the epoch."""
    text: str


class AuditTrail:
    """The audit logs of one lab, one file for each HSM: `CLUSTER/HSM.jsonl`."""

    def __init__(self, folder: Path, clock: Callable[[], float]) -> None:
        self._folder = folder
        self._clock = clock
        self._lock = threading.Lock()
        self._next: dict[tuple[Path, str], int] = {}
        self._admins: dict[str, str] = {}
        """By HSM, the admin who logged in last; changes of users are logged in that admin's session."""

    def streams(self) -> Iterator[tuple[str, str]]:
        """Yield the cluster id and stream name of every log."""
        for path in sorted(self._folder.glob("*/*.jsonl")):
            yield path.parent.name, path.stem

    def entries(self, cluster_id: str, hsm_id: str) -> list[HsmLogEntry]:
        """Return the entries of an HSM's log, in the order in which they were written."""
        with self._lock:
            lines = self._path(cluster_id, hsm_id).read_text().splitlines()
        return [HsmLogEntry(**json.loads(line)) for line in lines]

    def log_initialization(self, place: HsmPlace) -> None:
        """Log the initialization of a cluster's first HSM."""
        self._append(place, _OPCODES["init"])
        self._append(place, _OPCODES["password key"])
        self._append(place, _OPCODES["appliance user"], _user_details("app_user", _APPLIANCE))
        self._append(place, _OPCODES["init done"])

    def log_activation(self, place: HsmPlace, users: tuple[str, ...]) -> None:
        """Log the activation of an HSM and the creation of crypto users."""
        self._append(place, _OPCODES["change password"], _user_details("admin", _UNACTIVATED))
        self._append(place, _OPCODES["login"], _user_details("admin", _ADMIN), by="admin")
        for user in users:
            self._append(place, _OPCODES["create user"], _user_details(user, _CRYPTO_USER), by="admin")

    def log_backup(self, place: HsmPlace) -> None:
        """Log a backup of the HSM."""
        self._append(place, _OPCODES["begin backup"])
        self._append(place, _OPCODES["end backup"])

    def log_seed_key(self, place: HsmPlace, names: Sequence[str]) -> None:
        """Log one of the lab's initial keys as generated a day ago; `names` are its object files."""
        self._append(place, _generation_opcode(names), _key_details(names), dated_back=True)

    def log_extraction(self, place: HsmPlace, event: Mapping[str, Any]) -> None:
        """Log the export of a new token key for replication to the other HSMs.

        The receiving HSMs log nothing, as if AWS had copied the key.
        """
        for name in event["names"]:
            self._append(place, _OPCODES["extract"], _key_details([name]), by=event["user"])

    def log_session_key(self, place: HsmPlace, user: str) -> None:
        """Log a session key that an application has unwrapped and destroyed. No other HSM gets it."""
        details = _key_details([secrets.token_hex(16)])
        for step in ("unwrap", "destroy session key"):
            self._append(place, _OPCODES[step], details, by=user)

    def handle(self, place: HsmPlace, event: Mapping[str, Any]) -> None:
        """Log an event of an HSM process, if CloudHSM logs such events.

        `event["event"]` is the kind, and decides which other fields there are. The acting user is `by`, or else `user`.

        `login` has the `user`, the `role`, and a CKR_* name as `response`.

        `user` is a change of a user or a quorum action, which `what` names with a key of `_OPCODES`. Its fields `user`
        and `role` describe the affected user, and it is logged in the session of the admin who logged in last.

        `key` is a change, wrap or unwrap of a key, also named in `what`. `key`, `created` and `destroyed` list the
        SoftHSM object files in `names`; for a wrap, the wrapping key comes last.

        `activated` means that the first admin has set a password.

        `certificate` has the `fields` of an entry for certificate storage. That is why `created` and `destroyed` are
        skipped for certificates.
        """
        actor = event.get("by") or event.get("user", "")
        match event["event"]:
            case "login":
                response = _RESPONSES[event["response"]]
                if response == _SUCCESS and event["role"] == UserRole.ADMIN:
                    self._admins[place.hsm_id] = actor
                self._append(
                    place, _OPCODES["login"], _user_details(actor, _USER_TYPES[event["role"]]), response, by=actor
                )
            case "user":
                creates_admin = event["what"] == "create user" and event["role"] == UserRole.ADMIN
                opcode = _OPCODES["create admin" if creates_admin else event["what"]]
                actor = self._admins.get(place.hsm_id, "")
                self._append(place, opcode, _user_details(event["user"], _USER_TYPES[event["role"]]), by=actor)
            case "certificate":
                now = self._clock()
                text = json.dumps({**event["fields"], "timestamp": int(now * 1000)})
                with self._lock:
                    _write(self._path(place.cluster_id, place.cluster_id), now, text)
            case "created" | "destroyed" if event.get("is_certificate"):
                pass
            case "key":
                if event["what"] in ("wrap", "unwrap"):  # UNCONFIRMED for SDK 5
                    self._append(place, _OPCODES["wrapping key"], _key_details(event["names"][-1:]), by=actor)
                self._append(place, _OPCODES[event["what"]], _key_details(event["names"]), by=actor)
            case "activated":
                self.log_activation(place, ())
            case "created":
                self._append(place, _generation_opcode(event["names"]), _key_details(event["names"]), by=actor)
            case "destroyed":
                for name in event["names"]:
                    self._append(place, _OPCODES["destroy"], _key_details([name]), by=actor)

    def _append(
        self,
        place: HsmPlace,
        opcode: str,
        details: str = "",
        response: str = _SUCCESS,
        *,
        by: str = "",
        dated_back: bool = False,
    ) -> None:
        """Write an entry; `by` is the user in whose session it happened."""
        path = self._path(place.cluster_id, place.hsm_id)
        now = self._clock()
        boot = _THIS_BOOT
        if dated_back:
            now -= _DAY
            boot = _EARLIER_BOOT
        with self._lock:
            number = self._next_sequence_number(path, boot)
            text = _entry_header(boot, opcode, response).format(
                time=f"{datetime.fromtimestamp(now, UTC):%m/%d/%y %H:%M:%S.%f}, usecs:{int(now * 1_000_000)}",
                sequence=hex(number),
                session=hex(_session_of(by)),
            )
            _write(path, now, text + (details or f"Log type : {_NO_LOG}"))
            self._next[path, boot] = number + 1

    def _next_sequence_number(self, path: Path, boot: str) -> int:
        """Return the sequence number of a stream's next entry for this reboot counter.

        The first call counts the entries already in the file. From then on `_append` keeps the number up to date in
        `_next`.
        """
        if (path, boot) not in self._next:
            self._next[path, boot] = path.read_text().count(boot) if path.exists() else 0
        return self._next[path, boot]

    def _path(self, cluster_id: str, hsm_id: str) -> Path:
        return self._folder / cluster_id / f"{hsm_id}.jsonl"


def _write(path: Path, now: float, text: str) -> None:
    """Append an event to the file of a stream."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    line = json.dumps({"milliseconds": int(now * 1000), "text": text}) + "\n"
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
    with os.fdopen(descriptor, "a") as stream:
        stream.write(line)


def session_key_request(user: str) -> tuple[str, ...]:
    """Return the entries for one request of an application: login, unwrap and close session.

    Each is a format string with the fields `time`, `sequence` and `session`; the unwrap entry also has `key`.
    """
    key = f"Log type : {_KEY_LOG}\nPriv/Secret Key Handle : {{key}}\nPublic Key Handle : 0"
    steps = {
        "login": _user_details(user, _CRYPTO_USER),
        "unwrap": key,
        "close session": _user_details(user, _CRYPTO_USER),
    }
    return tuple(_entry_header(_THIS_BOOT, _OPCODES[step], _SUCCESS) + details for step, details in steps.items())


def convert_to_second_layout(text: str) -> str:
    """Convert an entry from the user guide's layout to the other one that AWS's own parser accepts.

    The emulated CloudWatch Logs does that while the fault `logs-second-layout` is injected. That layout adds `Version
    No` and `User id`, which is taken from the session handle without its lower 14 bits. A change of a user has `Target
    User Name` and `Target User Type`, and one `Key Handle` can replace the two handles. Text without an opcode, such as
    the JSON of certificate storage, is returned unchanged.

    UNCONFIRMED: which opcodes have `Key Handle`. Here it is every entry about one key that does not create the key.
    """
    time, *lines = text.splitlines()
    fields = {name.strip(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
    if "Opcode" not in fields:
        return text
    opcode = fields["Opcode"].partition(" ")[0]
    head = {name: fields.get(name, "") for name in ("Sequence No", "Reboot counter", "Opcode", "Command Type(hex)")}
    user_id = int(fields.get("Session Handle", "0"), 16) >> 14
    fields = {"Version No": "1.0", **head, "User id": str(user_id), **fields}
    if opcode in _USER_OPCODES and "User Name" in fields:
        fields |= {"Target User Name": fields.pop("User Name"), "Target User Type": fields.pop("User Type", "")}
    if "Priv/Secret Key Handle" in fields:
        handle = fields.pop("Priv/Secret Key Handle")
        if fields.get("Public Key Handle") == "0" and not opcode.startswith(("CN_GENERATE", "CN_UNWRAP")):
            del fields["Public Key Handle"]
            fields["Key Handle"] = handle
        else:
            fields["Priv/Secret Key Handle"] = handle  # now after the public one
    return "\n".join((time, *(f"{name}\t: {value}" for name, value in fields.items())))


def _session_of(user: str) -> int:
    """Return a user's session handle. Its upper bits vary by user, as they do by application in AWS's guide."""
    if not user:
        return _SERVICE_SESSION
    return 0x2000001 + (crc32(user.encode()) % 0x3000 << 14)


def _entry_header(boot: str, opcode: str, response: str) -> str:
    """Return the lines that begin every entry, as a format string with `time`, `sequence` and `session`."""
    return (
        f"Time: {{time}}\nSequence No : {{sequence}}\n{boot}\nCommand Type(hex) : CN_MGMT_CMD (0x0)\n"
        f"Opcode : {opcode}\nSession Handle : {{session}}\nResponse : {response}\n"
    )


def _user_details(name: str, user_type: str) -> str:
    return f"Log type : {_USER_LOG}\nUser Name : {name}\nUser Type : {user_type}"


def _generation_opcode(names: Sequence[str]) -> str:
    """Return the opcode that generates these object files: a single key or a key pair."""
    return _OPCODES["generate pair" if len(names) > 1 else "generate key"]


def _key_details(names: Sequence[str]) -> str:
    """Return an entry's lines for a key or key pair. The handles equal cloudhsm-cli's key references."""
    first, second = ([_key_handle(name) for name in names] + [0])[:2]
    return f"Log type : {_KEY_LOG}\nPriv/Secret Key Handle : {first}\nPublic Key Handle : {second}"


def _key_handle(name: str) -> int:
    return int(reference(name), 16)
