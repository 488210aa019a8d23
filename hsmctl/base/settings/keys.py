"""The schema of the configuration file: which keys exist, and the type of each one's value.

`values.py` validates the file against it, and `typed.py` converts command-line values by it. `parse_key` looks up a
dotted name as `config set` takes it, such as `clients.app1.host`. A *member* is one entry of a group: a token, client,
waiver, cluster or account.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto


class SettingType(Enum):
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


type Keys = Mapping[str, SettingType]
"""The keys that one TOML table allows, each with the type of its value."""

CONTEXT_KEYS: Keys = {
    "kind": SettingType.CONTEXT_KIND,
    "profile": SettingType.TEXT,
    "region": SettingType.TEXT,
    "endpoint_url": SettingType.TEXT,
    "emulator": SettingType.FLAG,
    "account_id": SettingType.ACCOUNT_ID,
    "accounts": SettingType.ACCOUNTS,
    "clusters": SettingType.TEXTS,
    "user": SettingType.TEXT,
    "password": SettingType.SOURCE,
    "passwords": SettingType.SOURCES,
    "admin_keys": SettingType.KEY_PLACES,
    "crypto_users": SettingType.TEXTS,
    "count_only_users": SettingType.TEXTS,
    "customer_ca": SettingType.PATH,
    "hardware_roots": SettingType.PATHS,
    "subnets": SettingType.TEXT_MAP,
    "tokens": SettingType.TOKENS,
    "clients": SettingType.CLIENTS,
    "cluster": SettingType.CLUSTERS,
    "ssh_config": SettingType.PATH,
    "deep_allow": SettingType.TEXTS,
    "canary": SettingType.FLAG,
    "managed_by": SettingType.TEXT,
    "state": SettingType.STATE_URL,
    "update_clients": SettingType.FLAG,
    "protect": SettingType.FLAG,
    "read_only": SettingType.FLAG,
    "price_per_hour": SettingType.PRICE,
    "waivers": SettingType.WAIVERS,
}
"""The keys of a context."""
LAB_KEYS: Keys = {
    **CONTEXT_KEYS,
    "access_key_id": SettingType.TEXT,
    "secret_access_key_file": SettingType.SECRET_FILE,
    "closed_groups": SettingType.FLAG,
    "workload": SettingType.FLAG,
}
"""The keys of the context of the lab, which has some of its own."""
TOKEN_KEYS: Keys = {
    "name": SettingType.TEXT,
    "module": SettingType.LIBRARY,
    "label": SettingType.TEXT,
    "serial": SettingType.TEXT,
    "slot": SettingType.SLOT,
    "environment": SettingType.TEXT_MAP,
    "init_parameters": SettingType.TEXT,
    "host": SettingType.TEXT,
    "cluster": SettingType.TEXT,
    "site": SettingType.TEXT,
    "user": SettingType.TEXT,
    "password": SettingType.SOURCE,
}
CLIENT_KEYS: Keys = {
    "name": SettingType.TEXT,
    "host": SettingType.TEXT,
    "exec": SettingType.COMMAND,
    "user": SettingType.TEXT,
    "port": SettingType.PORT,
    "source": SettingType.TEXT,
    "links": SettingType.TEXTS,
    "cli": SettingType.TEXT,
    "cli_mode": SettingType.CLI_MODE,
    "config_folder": SettingType.TEXT,
    "python": SettingType.TEXT,
    "sudo": SettingType.FLAG,
}
CLUSTER_KEYS: Keys = {
    "user": SettingType.TEXT,
    "password": SettingType.SOURCE,
    "passwords": SettingType.SOURCES,
    "admin_keys": SettingType.KEY_PLACES,
    "crypto_users": SettingType.TEXTS,
    "count_only_users": SettingType.TEXTS,
    "customer_ca": SettingType.PATH,
    "clients": SettingType.TEXTS,
    "count_only": SettingType.FLAG,
    "min_hsms": SettingType.HSM_COUNT,
    "min_azs": SettingType.HSM_COUNT,
    "retired_users": SettingType.TEXTS,
}
ACCOUNT_KEYS: Keys = {"profile": SettingType.TEXT, "role": SettingType.TEXT, "external_id": SettingType.TEXT}
WAIVER_KEYS: Keys = {
    "rule": SettingType.TEXT,
    "reason": SettingType.TEXT,
    "until": SettingType.DATE,
    "about": SettingType.TEXT,
}
UI_KEYS: Keys = {"theme": SettingType.TEXT, "keys": SettingType.TEXT_MAP}

MEMBER_KEYS: Mapping[SettingType, Keys] = {
    SettingType.TOKENS: TOKEN_KEYS,
    SettingType.CLIENTS: CLIENT_KEYS,
    SettingType.WAIVERS: WAIVER_KEYS,
    SettingType.CLUSTERS: CLUSTER_KEYS,
    SettingType.ACCOUNTS: ACCOUNT_KEYS,
}
"""For each type of group, the keys that its members can have."""
MAP_VALUES: Mapping[SettingType, SettingType] = {
    SettingType.TEXT_MAP: SettingType.TEXT,
    SettingType.SOURCES: SettingType.SOURCE,
    SettingType.KEY_PLACES: SettingType.KEY_PLACE,
}
"""For each type that maps freely chosen names to values, the type of those values."""
NAMED_BY: Mapping[str, str] = {"tokens": "name", "clients": "name", "waivers": "rule"}
"""The groups that are TOML arrays of tables, each with the key whose value names a member in a dotted name."""
UI = "ui"
URI_PREFIX = "pkcs11:"


@dataclass(frozen=True, slots=True)
class SettingKey:
    """A setting of a context or of the terminal UI, such as `clients.app1.host`."""

    parts: tuple[str | int, ...]
    """The parts of the dotted name. A number is an index, as in `clients[0].host`."""
    kind: SettingType
    siblings: tuple[str, ...] = ()
    """The valid keys at the level of an unknown one, for suggesting a correction."""

    def __str__(self) -> str:
        return dotted_name(self.parts)

    def with_prefix(self, *parts: str | int) -> SettingKey:
        """Return the key with these parts put in front of its own."""
        return SettingKey((*parts, *self.parts), self.kind, self.siblings)


def dotted_name(parts: Iterable[str | int]) -> str:
    """Join the parts of a key to a name such as `clients[0].host`."""
    return "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in parts)[1:]


def parse_key(text: str) -> SettingKey:
    """Return the key with this dotted name; the name of a client, token or cluster may itself contain dots."""
    if text.startswith(f"{UI}."):
        return _parse_in_table(text.removeprefix(f"{UI}."), UI_KEYS).with_prefix(UI)
    return _parse_in_table(text, CONTEXT_KEYS)


def _parse_in_table(text: str, keys: Keys) -> SettingKey:
    """Parse a dotted name relative to a table that allows `keys`.

    The forms are tried in this order: a member by its index (`clients[0]` or `clients[0].host`), a key of the table
    itself (`region`), an entry of a map (`passwords.alice`), and a member by its name (`clients.app1` or
    `clients.app1.host`).
    """
    if indexed := re.fullmatch(rf"({'|'.join(NAMED_BY)})\[([0-9]{{1,6}})\](?:\.(.+))?", text):
        member_keys = MEMBER_KEYS[CONTEXT_KEYS[indexed[1]]]
        inner = _parse_in_table(indexed[3], member_keys) if indexed[3] else SettingKey((), SettingType.MEMBER)
        return inner.with_prefix(indexed[1], int(indexed[2]))
    head, _, rest = text.partition(".")
    kind = keys.get(head, SettingType.UNKNOWN)
    if text in keys:
        return SettingKey((head,), kind)
    if kind in MAP_VALUES and rest:
        return SettingKey((head, _unquote_name(rest)), MAP_VALUES[kind])
    if kind in MEMBER_KEYS and rest:
        return _member_key(rest, MEMBER_KEYS[kind]).with_prefix(head)
    return SettingKey((text,), SettingType.UNKNOWN, tuple(keys))


def _member_key(text: str, keys: Keys) -> SettingKey:
    """Parse `NAME.KEY` or `NAME`. The name may contain dots, so it ends at the first dot before a valid key."""
    for dot in re.finditer(r"(?<=.)\.", text):
        key = _parse_in_table(text[dot.end() :], keys)
        if key.kind is not SettingType.UNKNOWN:
            return key.with_prefix(_unquote_name(text[: dot.start()]))
    return SettingKey((_unquote_name(text),), SettingType.MEMBER, tuple(keys))


def _unquote_name(name: str) -> str:
    """Strip the quotes from a name that was typed as TOML writes it."""
    if len(name) > 2 and name[0] == name[-1] == '"':
        return name[1:-1]
    return name
