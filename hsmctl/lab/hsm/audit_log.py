"""The audit logs of the HSMs as CloudHSM delivers them: one stream for each HSM, numbered without gaps.

Entries follow the user guide (interpreting audit logs). As in CloudHSM, operations that use a key are not logged.
Certificate storage has a stream of its own, which is named after the cluster and holds JSON.
"""

from __future__ import annotations

import json
import os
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
_TYPES: Mapping[str, str] = {
    UserRole.CRYPTO_USER: _CRYPTO_USER,
    UserRole.ADMIN: _ADMIN,
    UserRole.APPLIANCE: _APPLIANCE,
    UserRole.UNACTIVATED: _UNACTIVATED,
}
_THIS_BOOT = "Reboot counter : 0x1"
_EARLIER_BOOT = "Reboot counter : 0x0"
"""Marks the entries that are dated back. They are numbered by themselves, so that no period of the log has a gap."""
_DAY = 86_400
_SERVICE_SESSION = 0x1004001
"""The session of what no user does."""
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
    "begin backup": "CN_BACKUP_BEGIN",
    "end backup": "CN_BACKUP_END",
}


@dataclass(frozen=True, slots=True)
class HsmLogEntry:
    """One log entry."""

    milliseconds: int
    """Its time, since the epoch."""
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
        """The cluster id and the stream's name of every log."""
        for path in sorted(self._folder.glob("*/*.jsonl")):
            yield path.parent.name, path.stem

    def entries(self, cluster_id: str, hsm_id: str) -> list[HsmLogEntry]:
        """The entries of an HSM's log, in the order in which they were written."""
        with self._lock:
            lines = self._path(cluster_id, hsm_id).read_text().splitlines()
        return [HsmLogEntry(**json.loads(line)) for line in lines]

    def initialized(self, place: HsmPlace) -> None:
        """Log the initialization of a cluster's first HSM."""
        self._append(place, _OPCODES["init"])
        self._append(place, _OPCODES["password key"])
        self._append(place, _OPCODES["appliance user"], _user("app_user", _APPLIANCE))
        self._append(place, _OPCODES["init done"])

    def activated(self, place: HsmPlace, users: tuple[str, ...]) -> None:
        """Log the activation of an HSM and the creation of crypto users."""
        self._append(place, _OPCODES["change password"], _user("admin", _UNACTIVATED))
        self._append(place, _OPCODES["login"], _user("admin", _ADMIN), by="admin")
        for user in users:
            self._append(place, _OPCODES["create user"], _user(user, _CRYPTO_USER), by="admin")

    def backed_up(self, place: HsmPlace) -> None:
        """Log a backup of the HSM."""
        self._append(place, _OPCODES["begin backup"])
        self._append(place, _OPCODES["end backup"])

    def seeded(self, place: HsmPlace, names: Sequence[str]) -> None:
        """Log a key or key pair as if it had been generated a day ago."""
        self._append(place, _generation(names), _keys(names), dated_back=True)

    def extracted(self, place: HsmPlace, event: Mapping[str, Any]) -> None:
        """Log that a new token key leaves for the other HSMs. It arrives there as if AWS had copied it: unlogged."""
        for name in event["names"]:
            self._append(place, _OPCODES["extract"], _keys([name]), by=event["user"])

    def handle(self, place: HsmPlace, event: Mapping[str, Any]) -> None:
        """Log an event of an HSM process, if CloudHSM logs such events."""
        actor = event.get("by") or event.get("user", "")
        match event["event"]:
            case "login":
                response = _RESPONSES[event["response"]]
                if response == _SUCCESS and event["role"] == UserRole.ADMIN:
                    self._admins[place.hsm_id] = actor
                self._append(place, _OPCODES["login"], _user(actor, _TYPES[event["role"]]), response, by=actor)
            case "user":
                admin = event["what"] == "create user" and event["role"] == UserRole.ADMIN
                head = _OPCODES["create admin" if admin else event["what"]]
                actor = self._admins.get(place.hsm_id, "")
                self._append(place, head, _user(event["user"], _TYPES[event["role"]]), by=actor)
            case "certificate":
                now = self._clock()
                text = json.dumps({**event["fields"], "timestamp": int(now * 1000)})
                with self._lock:
                    _write(self._path(place.cluster_id, place.cluster_id), now, text)
            case "created" | "destroyed" if event.get("is_certificate"):
                pass
            case "key":
                if event["what"] in ("wrap", "unwrap"):  # UNCONFIRMED for SDK 5
                    self._append(place, _OPCODES["wrapping key"], _keys(event["names"][-1:]), by=actor)
                self._append(place, _OPCODES[event["what"]], _keys(event["names"]), by=actor)
            case "activated":
                self.activated(place, ())
            case "created":
                self._append(place, _generation(event["names"]), _keys(event["names"]), by=actor)
            case "destroyed":
                for name in event["names"]:
                    self._append(place, _OPCODES["destroy"], _keys([name]), by=actor)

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
            number = self._number(path, boot)
            text = _entry(boot, opcode, response).format(
                time=f"{datetime.fromtimestamp(now, UTC):%m/%d/%y %H:%M:%S.%f}, usecs:{int(now * 1_000_000)}",
                sequence=hex(number),
                session=hex(_session_of(by)),
            )
            _write(path, now, text + (details or f"Log type : {_NO_LOG}"))
            self._next[path, boot] = number + 1

    def _number(self, path: Path, boot: str) -> int:
        """The sequence number of the next entry."""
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
    """The entries of one request of an application, with the fields time, sequence, session and key to fill in."""
    key = f"Log type : {_KEY_LOG}\nPriv/Secret Key Handle : {{key}}\nPublic Key Handle : 0"
    steps = {"login": _user(user, _CRYPTO_USER), "unwrap": key, "close session": _user(user, _CRYPTO_USER)}
    return tuple(_entry(_THIS_BOOT, _OPCODES[step], _SUCCESS) + details for step, details in steps.items())


def in_second_layout(text: str) -> str:
    """The entry in the layout that AWS's own parser knows beside that of the user guide.

    UNCONFIRMED: which opcodes have `Key Handle`. Here it is every entry about one key that does not create it.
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
    """The session handle of a user. Its upper bits differ between users, as between the user guide's applications."""
    if not user:
        return _SERVICE_SESSION
    return 0x2000001 + (crc32(user.encode()) % 0x3000 << 14)


def _entry(boot: str, opcode: str, response: str) -> str:
    """The lines that every entry begins with, with the fields time, sequence and session to fill in."""
    return (
        f"Time: {{time}}\nSequence No : {{sequence}}\n{boot}\nCommand Type(hex) : CN_MGMT_CMD (0x0)\n"
        f"Opcode : {opcode}\nSession Handle : {{session}}\nResponse : {response}\n"
    )


def _user(name: str, user_type: str) -> str:
    return f"Log type : {_USER_LOG}\nUser Name : {name}\nUser Type : {user_type}"


def _generation(names: Sequence[str]) -> str:
    """The opcode with which these objects were generated."""
    return _OPCODES["generate pair" if len(names) > 1 else "generate key"]


def _keys(names: Sequence[str]) -> str:
    """The handles of a key or key pair; they equal the key-references of cloudhsm-cli."""
    first, second = ([_handle(name) for name in names] + [0])[:2]
    return f"Log type : {_KEY_LOG}\nPriv/Secret Key Handle : {first}\nPublic Key Handle : {second}"


def _handle(name: str) -> int:
    return int(reference(name), 16)
