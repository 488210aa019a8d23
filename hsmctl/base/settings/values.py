"""Validates the parsed TOML of the configuration file, and converts its values to those of a `Context`.

`loader.py` calls it, and `PARSERS` has a parser for each type of setting in `keys.py`. All parsers take the same
arguments: `raw` is the TOML value, `what` is the key's full name for errors (`FILE: context.prod.region`), and `path`
is the configuration file, at whose folder relative paths start.

They raise UsageError, mostly with a `config set` command as the hint. An unknown key is refused with the most similar
known key.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Any

from hsmctl.base.errors import UsageError
from hsmctl.base.home_paths import expand_home
from hsmctl.base.secret import Source, SourceKind, parse_source
from hsmctl.base.settings import EVERY_ACCOUNT, ContextKind
from hsmctl.base.settings.hints import example_hint
from hsmctl.base.settings.keys import (
    ACCOUNT_KEYS,
    CLIENT_KEYS,
    CLUSTER_KEYS,
    CONTEXT_KEYS,
    LAB_KEYS,
    TOKEN_KEYS,
    UI_KEYS,
    URI_PREFIX,
    WAIVER_KEYS,
    Keys,
    SettingType,
    parse_key,
)

if TYPE_CHECKING:
    from hsmctl.base.settings.entries import AccountEntry, ClientEntry, CliMode, ClusterEntry, TokenEntry
    from hsmctl.base.state_url import StateUrl
    from hsmctl.base.waiver import Waiver

_MOST_HSMS = 28
_THIS_MACHINE = "local"
"""The reserved name of the client that is this machine, which needs no `host` or `exec`."""


def context_values(context_table: Mapping[str, object], what: str, path: Path, *, of_lab: bool) -> dict[str, Any]:
    """Return the converted values of a context's table by key. `of_lab` allows the lab's extra keys."""
    values = _parse_table(context_table, LAB_KEYS if of_lab else CONTEXT_KEYS, what, path)
    hosts = [client.name for client in values.get("clients", ())]
    for key, entry in values.get("cluster", {}).items():
        for host in entry.clients or ():
            if host not in hosts:
                fix = did_you_mean(host, hosts) or _fix_hint(f"{what}.clients.{host}.host")
                raise UsageError(f"{what}.cluster.{key}.clients", f"no client is named {host!r}", fix)
    return values


def ui_values(ui_table: Mapping[str, object], what: str, path: Path) -> dict[str, Any]:
    """Return the values of the table of the terminal UI by key."""
    return _parse_table(ui_table, UI_KEYS, what, path)


def refuse_unknown(table: Iterable[str], known: Iterable[str], prefix: str) -> None:
    """Raise UsageError for the first key of `table` that is not in `known`; `prefix` precedes its name."""
    for key in table:
        if key not in known:
            raise UsageError(f"{prefix}{key}", "unknown key", did_you_mean(key, known) or f"known: {', '.join(known)}")


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Return a hint with the known word that is most similar to `word`; empty if none is similar."""
    from difflib import get_close_matches

    matches = get_close_matches(word, list(known), 1)
    if matches:
        return f"did you mean {matches[0]}?"
    return ""


def require_table(raw: object, what: str, _: Path) -> dict[str, object]:
    """Return the value if it is a TOML table, and raise UsageError otherwise."""
    if not isinstance(raw, dict):
        raise UsageError(what, "not a section", _fix_hint(what))
    return raw


def _key_name(what: str) -> str:
    """Return the full name of a key without the file before it."""
    return re.split(r": (?=context\b|ui\b)", what, maxsplit=1)[-1]


def _fix_hint(what: str) -> str:
    """Return the hint on how to correct a key, given its full name: `FILE: context.prod.clients[0].port`.

    The name is split into the context (`prod`) and the key within it (`clients[0].port`). A context's name may contain
    dots, so the split is before the first known key. `example_hint` makes a `config set` or `config unset` command of
    the two. A key of the table `ui` has no context, and any other name gets general advice.

    A final index is dropped, because a list of plain values is set as a whole. It stays in `clients[0]`, `tokens[0]`
    and `waivers[0]`, which are tables of their own; but the `clients` in a cluster's section are only a list of names.
    """
    name = _key_name(what)
    if not re.search(r"\.(clients|tokens|waivers)\[\d+\]$", name) or ".cluster." in name:
        name = re.sub(r"\[\d+\]$", "", name)  # a list of values is set as a whole
    if name.startswith("ui."):
        return example_hint(parse_key(name), "")
    if match := re.fullmatch(rf"context\.(.+?)\.((?:{'|'.join(CONTEXT_KEYS)})\b.*)", name):
        return example_hint(parse_key(match[2]), match[1])
    return "correct the file; see hsmctl help configuration"


def _parse_tokens(raw: object, what: str, path: Path) -> tuple[TokenEntry, ...]:
    from hsmctl.base.settings.entries import TokenEntry

    rows = _parse_entries(raw, what, path, TOKEN_KEYS)
    _refuse_missing(rows, what, "name", "module")
    return tuple(TokenEntry(**row) for row in rows)


def _parse_clients(raw: object, what: str, path: Path) -> tuple[ClientEntry, ...]:
    """Parse the client hosts, and check that each can be reached or identified.

    A host is reached either by SSH (`host`, with `user` and `port`) or through `exec`, a command that runs programs on
    it. A client with neither needs `source`, its instance, interface or address in AWS. The client `local` is this
    machine, and must have neither.
    """
    from hsmctl.base.settings.entries import ClientEntry

    rows = _parse_entries(raw, what, path, CLIENT_KEYS)
    _refuse_missing(rows, what, "name")
    for index, row in enumerate(rows):
        is_remote = row.get("host") or row.get("exec")
        if "exec" in row and not (row["exec"] and row["exec"][0] and "\0" not in "".join(row["exec"])):
            raise UsageError(f"{what}[{index}].exec", "not a command", _fix_hint(f"{what}[{index}].exec"))
        if "exec" in row and (ssh := [key for key in ("host", "user", "port") if key in row]):
            raise UsageError(f"{what}[{index}].exec", f"{ssh[0]} is for SSH, which exec replaces", "remove one of them")
        if row["name"] == _THIS_MACHINE and is_remote:
            raise UsageError(f"{what}[{index}].name", "the name local is reserved for this machine", "use another name")
        if row["name"] != _THIS_MACHINE and not is_remote and not row.get("source"):
            raise UsageError(f"{what}[{index}]", "needs host, exec or source", _fix_hint(f"{what}[{index}].host"))
    return tuple(ClientEntry(**row) for row in rows)


def _parse_clusters(raw: object, what: str, path: Path) -> Mapping[str, ClusterEntry]:
    from hsmctl.base.settings.entries import ClusterEntry

    if isinstance(raw, str | list):
        raise UsageError(what, "not a section", "did you mean clusters?")
    entries = {}
    for key, entry in require_table(raw, what, path).items():
        where = f"{what}.{key}"
        if not key:
            raise UsageError(what, "a section has no cluster ID or name", _fix_hint(what))
        entries[key] = ClusterEntry(**_parse_table(require_table(entry, where, path), CLUSTER_KEYS, where, path))
    return entries


def _parse_accounts(raw: object, what: str, path: Path) -> Mapping[str, AccountEntry]:
    from hsmctl.base.settings.entries import AccountEntry

    entries = {}
    for account, raw_entry in require_table(raw, what, path).items():
        where = f"{what}.{account}"
        if account != EVERY_ACCOUNT:
            _parse_account_id(account, where, path)
        entry = AccountEntry(**_parse_table(require_table(raw_entry, where, path), ACCOUNT_KEYS, where, path))
        if why := _access_problem(account, entry):
            raise UsageError(where, why, _fix_hint(where))
        entries[account] = entry
    return entries


def _access_problem(account: str, entry: AccountEntry) -> str:
    """Return why an account's profile or role is invalid, or an empty string if it is valid."""
    if bool(entry.profile) == bool(entry.role):
        return "needs either profile or role"
    if entry.profile and entry.external_id:
        return "external_id is for role; a profile has its own"
    if account == EVERY_ACCOUNT and (entry.profile or entry.role.startswith("arn:")):
        return "a profile or an ARN belongs to one account; give the name of a role"
    if entry.role and not re.fullmatch(rf"(arn:[\w-]+:iam::{re.escape(account)}:role/)?\w[\w+=,.@/-]*", entry.role):
        return "role is neither the name of a role nor its ARN in this account"
    return ""


def _parse_waivers(raw: object, what: str, path: Path) -> tuple[Waiver, ...]:
    from hsmctl.base.waiver import Waiver

    named_entries = [(f"{what}[{index}]", entry) for index, entry in enumerate(_require_list(raw, what))]
    rows = [_parse_table(require_table(entry, where, path), WAIVER_KEYS, where, path) for where, entry in named_entries]
    _refuse_missing(rows, what, "rule", "reason", "until")
    return tuple(Waiver(**row) for row in rows)


def _parse_entries(raw: object, what: str, path: Path, keys: Keys) -> list[dict[str, Any]]:
    """Return the converted values of each table in an array of tables. Their names must be unique."""
    if isinstance(raw, dict):
        fix = f"write its heading with two brackets, as in [[{_key_name(what)}]], or run: " + _fix_hint(what)
        raise UsageError(what, "not a list", fix)
    named_entries = [(f"{what}[{index}]", entry) for index, entry in enumerate(_require_list(raw, what))]
    rows = [_parse_table(require_table(entry, where, path), keys, where, path) for where, entry in named_entries]
    names = [row["name"] for row in rows if "name" in row]
    if len(set(names)) < len(names):
        raise UsageError(what, "two entries have the same name", "choose different names")
    return rows


def _refuse_missing(rows: Iterable[Mapping[str, object]], what: str, *needed: str) -> None:
    for index, row in enumerate(rows):
        for key in needed:
            if not row.get(key):
                raise UsageError(f"{what}[{index}].{key}", "missing", _fix_hint(f"{what}[{index}].{key}"))


def _parse_table(table: Mapping[str, object], keys: Keys, what: str, path: Path) -> dict[str, Any]:
    refuse_unknown(table, keys, f"{what}.")
    return {key: PARSERS[keys[key]](value, f"{what}.{key}", path) for key, value in table.items()}


def _require_list(raw: object, what: str) -> list[object]:
    if not isinstance(raw, list):
        raise UsageError(what, "not a list", _fix_hint(what))
    return raw


def _parse_string(raw: object, what: str, _: Path) -> str:
    if not isinstance(raw, str):
        raise UsageError(what, "not a string", _fix_hint(what))
    return raw


def _parse_strings(raw: object, what: str, path: Path) -> tuple[str, ...]:
    return tuple(_parse_string(entry, f"{what}[{index}]", path) for index, entry in enumerate(_require_list(raw, what)))


def _parse_string_map(raw: object, what: str, path: Path) -> Mapping[str, str]:
    return {key: _parse_string(value, f"{what}.{key}", path) for key, value in require_table(raw, what, path).items()}


def _parse_port(raw: object, what: str, _: Path) -> int:
    if isinstance(raw, bool) or not isinstance(raw, int) or not 0 < raw < 65536:
        raise UsageError(what, "not a TCP port", _fix_hint(what))
    return raw


def _parse_slot(raw: object, what: str, _: Path) -> int:
    if isinstance(raw, bool) or not isinstance(raw, int) or raw < 0:
        raise UsageError(what, "not a slot", _fix_hint(what))
    return raw


def _parse_hsm_count(raw: object, what: str, _: Path) -> int:
    if isinstance(raw, bool) or not isinstance(raw, int) or not 0 <= raw <= _MOST_HSMS:
        raise UsageError(what, f"not a number from 0 to {_MOST_HSMS}", _fix_hint(what))
    return raw


def _parse_flag(raw: object, what: str, _: Path) -> bool:
    if not isinstance(raw, bool):
        raise UsageError(what, "not true or false", _fix_hint(what))
    return raw


def _parse_price(raw: object, what: str, _: Path) -> Decimal:
    amount = Decimal(raw) if isinstance(raw, int | Decimal) and not isinstance(raw, bool) else Decimal("nan")
    if not amount.is_finite() or not 0 <= amount < 1_000_000:
        raise UsageError(what, "not an amount in USD per HSM and hour", _fix_hint(what))
    return amount


def _parse_date(raw: object, what: str, _: Path) -> date:
    """Return a date, with or without quotes."""
    try:
        if type(raw) is date:
            return raw
        return date.fromisoformat(str(raw))
    except ValueError as error:
        raise UsageError(what, "not a date", _fix_hint(what)) from error


def _parse_account_id(raw: object, what: str, path: Path) -> str:
    if not re.fullmatch(r"\d{12}", _parse_string(raw, what, path)):
        raise UsageError(what, "not a 12-digit account ID", _fix_hint(what))
    return str(raw)


def _parse_state_url(raw: object, what: str, path: Path) -> StateUrl:
    from hsmctl.base.state_url import state_url

    return state_url(_parse_string(raw, what, path), what)


def _parse_context_kind(raw: object, what: str, path: Path) -> ContextKind:
    word = _parse_string(raw, what, path)
    if word not in list(ContextKind):
        raise UsageError(what, f"unknown kind {word}", did_you_mean(word, ContextKind) or "aws")
    return ContextKind(word)


def _parse_cli_mode(raw: object, what: str, path: Path) -> CliMode:
    from hsmctl.base.settings.entries import CliMode

    word = _parse_string(raw, what, path)
    if word not in list(CliMode):
        raise UsageError(what, f"{word} is not auto, interactive or single", did_you_mean(word, CliMode))
    return CliMode(word)


def _parse_path(raw: object, what: str, path: Path) -> Path:
    """Return a path; a relative one starts at the folder of the configuration file."""
    return path.parent / expand_home(_parse_string(raw, what, path))


def _parse_paths(raw: object, what: str, path: Path) -> tuple[Path, ...]:
    return tuple(_parse_path(entry, f"{what}[{index}]", path) for index, entry in enumerate(_require_list(raw, what)))


def _parse_path_text(raw: object, what: str, path: Path) -> str:
    return str(_parse_path(raw, what, path))


def _parse_source(raw: object, what: str, path: Path) -> Source:
    try:
        return parse_source(raw, what, path.parent)
    except UsageError as error:
        raise UsageError(what, error.why, _fix_hint(what) + f"; {error.hint}") from error


def _parse_sources(raw: object, what: str, path: Path) -> Mapping[str, Source]:
    return {
        user.lower(): _parse_source(entry, f"{what}.{user}", path)
        for user, entry in require_table(raw, what, path).items()
    }


def _parse_key_location(raw: object, what: str, path: Path) -> str:
    """Return the location of a private key: a `pkcs11:` URI unchanged, or else a path."""
    text = _parse_string(raw, what, path)
    if text.startswith(URI_PREFIX):
        return text
    return str(_parse_path(text, what, path))


def _parse_key_locations(raw: object, what: str, path: Path) -> Mapping[str, str]:
    return {
        user.lower(): _parse_key_location(entry, f"{what}.{user}", path)
        for user, entry in require_table(raw, what, path).items()
    }


def _parse_file_source(raw: object, what: str, path: Path) -> Source:
    return Source(SourceKind.FILE, (_parse_path_text(raw, what, path),))


type _Parser = Callable[[object, str, Path], object]
"""Checks and converts a value; gets the full name of the key, for errors, and the path of the file."""

PARSERS: Mapping[SettingType, _Parser] = {
    SettingType.TEXT: _parse_string,
    SettingType.TEXTS: _parse_strings,
    SettingType.TEXT_MAP: _parse_string_map,
    SettingType.FLAG: _parse_flag,
    SettingType.PORT: _parse_port,
    SettingType.SLOT: _parse_slot,
    SettingType.HSM_COUNT: _parse_hsm_count,
    SettingType.PRICE: _parse_price,
    SettingType.DATE: _parse_date,
    SettingType.ACCOUNT_ID: _parse_account_id,
    SettingType.STATE_URL: _parse_state_url,
    SettingType.CONTEXT_KIND: _parse_context_kind,
    SettingType.CLI_MODE: _parse_cli_mode,
    SettingType.PATH: _parse_path,
    SettingType.PATHS: _parse_paths,
    SettingType.LIBRARY: _parse_path_text,
    SettingType.SOURCE: _parse_source,
    SettingType.SOURCES: _parse_sources,
    SettingType.SECRET_FILE: _parse_file_source,
    SettingType.KEY_PLACE: _parse_key_location,
    SettingType.KEY_PLACES: _parse_key_locations,
    SettingType.TOKENS: _parse_tokens,
    SettingType.CLIENTS: _parse_clients,
    SettingType.WAIVERS: _parse_waivers,
    SettingType.CLUSTERS: _parse_clusters,
    SettingType.ACCOUNTS: _parse_accounts,
    SettingType.COMMAND: _parse_strings,
}
