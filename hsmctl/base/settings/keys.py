"""The schema of the configuration file: which keys exist, and the type of each one's value.

`values.py` validates the file against it, and `typed.py` converts command-line values by it. `parse_key` looks up a
dotted name as `config set` takes it, such as `clients.app1.host`. A *member* is one entry of a group: a token, client,
waiver, cluster or account.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto


class Kind(Enum):
    """The type of a setting's value."""

    TEXT = auto()
    TEXTS = auto()
    TEXT_MAP = auto()
    COMMAND = auto()
    FLAG = auto()
    PORT = auto()
    SLOT = auto()
    HSM_COUNT = auto()
    PRICE = auto()
    DATE = auto()
    ACCOUNT_ID = auto()
    STATE_URL = auto()
    CONTEXT_KIND = auto()
    CLI_MODE = auto()
    PATH = auto()
    PATHS = auto()
    LIBRARY = auto()
    SOURCE = auto()
    """Where a password is kept, such as a file or a secret in AWS."""
    SOURCES = auto()
    SECRET_FILE = auto()
    KEY_PLACE = auto()
    """The path of a private key, or its `pkcs11:` URI."""
    KEY_PLACES = auto()
    TOKENS = auto()
    CLIENTS = auto()
    WAIVERS = auto()
    CLUSTERS = auto()
    ACCOUNTS = auto()
    MEMBER = auto()
    """One token, client, waiver, cluster or account."""
    UNKNOWN = auto()
    """There is no such key."""


Keys = Mapping[str, Kind]

CONTEXT_KEYS: Keys = {
    "kind": Kind.CONTEXT_KIND,
    "profile": Kind.TEXT,
    "region": Kind.TEXT,
    "endpoint_url": Kind.TEXT,
    "emulator": Kind.FLAG,
    "account_id": Kind.ACCOUNT_ID,
    "accounts": Kind.ACCOUNTS,
    "clusters": Kind.TEXTS,
    "user": Kind.TEXT,
    "password": Kind.SOURCE,
    "passwords": Kind.SOURCES,
    "admin_keys": Kind.KEY_PLACES,
    "crypto_users": Kind.TEXTS,
    "count_only_users": Kind.TEXTS,
    "customer_ca": Kind.PATH,
    "hardware_roots": Kind.PATHS,
    "subnets": Kind.TEXT_MAP,
    "tokens": Kind.TOKENS,
    "clients": Kind.CLIENTS,
    "cluster": Kind.CLUSTERS,
    "ssh_config": Kind.PATH,
    "deep_allow": Kind.TEXTS,
    "canary": Kind.FLAG,
    "managed_by": Kind.TEXT,
    "state": Kind.STATE_URL,
    "update_clients": Kind.FLAG,
    "protect": Kind.FLAG,
    "read_only": Kind.FLAG,
    "price_per_hour": Kind.PRICE,
    "waivers": Kind.WAIVERS,
}
LAB_KEYS: Keys = {
    **CONTEXT_KEYS,
    "access_key_id": Kind.TEXT,
    "secret_access_key_file": Kind.SECRET_FILE,
    "closed_groups": Kind.FLAG,
    "workload": Kind.FLAG,
}
TOKEN_KEYS: Keys = {
    "name": Kind.TEXT,
    "module": Kind.LIBRARY,
    "label": Kind.TEXT,
    "serial": Kind.TEXT,
    "slot": Kind.SLOT,
    "environment": Kind.TEXT_MAP,
    "init_parameters": Kind.TEXT,
    "host": Kind.TEXT,
    "cluster": Kind.TEXT,
    "site": Kind.TEXT,
    "user": Kind.TEXT,
    "password": Kind.SOURCE,
}
CLIENT_KEYS: Keys = {
    "name": Kind.TEXT,
    "host": Kind.TEXT,
    "exec": Kind.COMMAND,
    "user": Kind.TEXT,
    "port": Kind.PORT,
    "source": Kind.TEXT,
    "cli": Kind.TEXT,
    "cli_mode": Kind.CLI_MODE,
    "config_folder": Kind.TEXT,
    "python": Kind.TEXT,
    "sudo": Kind.FLAG,
}
CLUSTER_KEYS: Keys = {
    "user": Kind.TEXT,
    "password": Kind.SOURCE,
    "passwords": Kind.SOURCES,
    "admin_keys": Kind.KEY_PLACES,
    "crypto_users": Kind.TEXTS,
    "count_only_users": Kind.TEXTS,
    "customer_ca": Kind.PATH,
    "clients": Kind.TEXTS,
    "count_only": Kind.FLAG,
    "min_hsms": Kind.HSM_COUNT,
    "min_azs": Kind.HSM_COUNT,
    "retired_users": Kind.TEXTS,
}
ACCOUNT_KEYS: Keys = {"profile": Kind.TEXT, "role": Kind.TEXT, "external_id": Kind.TEXT}
WAIVER_KEYS: Keys = {"rule": Kind.TEXT, "reason": Kind.TEXT, "until": Kind.DATE, "about": Kind.TEXT}
UI_KEYS: Keys = {"theme": Kind.TEXT, "keys": Kind.TEXT_MAP}

MEMBER_KEYS: Mapping[Kind, Keys] = {
    Kind.TOKENS: TOKEN_KEYS,
    Kind.CLIENTS: CLIENT_KEYS,
    Kind.WAIVERS: WAIVER_KEYS,
    Kind.CLUSTERS: CLUSTER_KEYS,
    Kind.ACCOUNTS: ACCOUNT_KEYS,
}
"""For each type of group, the keys that its members can have."""
MAP_VALUES: Mapping[Kind, Kind] = {
    Kind.TEXT_MAP: Kind.TEXT,
    Kind.SOURCES: Kind.SOURCE,
    Kind.KEY_PLACES: Kind.KEY_PLACE,
}
"""For each type that maps freely chosen names to values, the type of those values."""
NAMED_BY: Mapping[str, str] = {"tokens": "name", "clients": "name", "waivers": "rule"}
"""The groups that are TOML arrays of tables, each with the key whose value names a member in a dotted name."""
UI = "ui"
URI_PREFIX = "pkcs11:"


@dataclass(frozen=True, slots=True)
class Key:
    """A setting of a context or of the terminal UI, such as `clients.app1.host`."""

    parts: tuple[str | int, ...]
    """The parts of the dotted name. A number is an index, as in `clients[0].host`."""
    kind: Kind
    siblings: tuple[str, ...] = ()
    """The valid keys at the level of an unknown one, for suggesting a correction."""

    def __str__(self) -> str:
        return dotted(self.parts)

    def below(self, *parts: str | int) -> Key:
        """Return the key with these parts put in front of its own."""
        return Key((*parts, *self.parts), self.kind, self.siblings)


def dotted(parts: Iterable[str | int]) -> str:
    """Join the parts of a key to a name such as `clients[0].host`."""
    return "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in parts)[1:]


def parse_key(text: str) -> Key:
    """Return the key with this dotted name; the name of a client, token or cluster may itself contain dots."""
    if text.startswith(f"{UI}."):
        return _parse_in_table(text.removeprefix(f"{UI}."), UI_KEYS).below(UI)
    return _parse_in_table(text, CONTEXT_KEYS)


def _parse_in_table(text: str, keys: Keys) -> Key:
    """Parse a dotted name relative to a table that allows `keys`."""
    if indexed := re.fullmatch(rf"({'|'.join(NAMED_BY)})\[([0-9]{{1,6}})\](?:\.(.+))?", text):
        member_keys = MEMBER_KEYS[CONTEXT_KEYS[indexed[1]]]
        inner = _parse_in_table(indexed[3], member_keys) if indexed[3] else Key((), Kind.MEMBER)
        return inner.below(indexed[1], int(indexed[2]))
    head, _, rest = text.partition(".")
    kind = keys.get(head, Kind.UNKNOWN)
    if text in keys:
        return Key((head,), kind)
    if kind in MAP_VALUES and rest:
        return Key((head, _unquote_name(rest)), MAP_VALUES[kind])
    if kind in MEMBER_KEYS and rest:
        return _member_key(rest, MEMBER_KEYS[kind]).below(head)
    return Key((text,), Kind.UNKNOWN, tuple(keys))


def _member_key(text: str, keys: Keys) -> Key:
    """Parse `NAME.KEY` or `NAME`. The name may contain dots, so it ends at the first dot before a valid key."""
    for dot in re.finditer(r"(?<=.)\.", text):
        key = _parse_in_table(text[dot.end() :], keys)
        if key.kind is not Kind.UNKNOWN:
            return key.below(_unquote_name(text[: dot.start()]))
    return Key((_unquote_name(text),), Kind.MEMBER, tuple(keys))


def _unquote_name(name: str) -> str:
    """Strip the quotes from a name that was typed as TOML writes it."""
    if len(name) > 2 and name[0] == name[-1] == '"':
        return name[1:-1]
    return name
