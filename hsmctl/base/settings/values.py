"""Checks and converts the values of the configuration file.

Unknown keys are refused with the most similar known key, and every error names the file and the key.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Any

from hsmctl.base.errors import UsageError
from hsmctl.base.home_paths import at_home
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
    Kind,
    parse_key,
)

if TYPE_CHECKING:
    from hsmctl.base.settings.entries import AccountEntry, ClientEntry, CliMode, ClusterEntry, TokenEntry
    from hsmctl.base.state_url import StateUrl
    from hsmctl.base.waiver import Waiver

_MOST_HSMS = 28
_THIS_MACHINE = "local"
"""The name of the client that is this machine; it has only the paths of its CloudHSM client."""


def context_values(found: Mapping[str, object], what: str, path: Path, *, of_lab: bool) -> dict[str, Any]:
    """Return the values of the table of a context by key; the lab has additional keys."""
    values = _values(found, LAB_KEYS if of_lab else CONTEXT_KEYS, what, path)
    hosts = [client.name for client in values.get("clients", ())]
    for key, entry in values.get("cluster", {}).items():
        for host in entry.clients or ():
            if host not in hosts:
                fix = nearest(host, hosts) or _example(f"{what}.clients.{host}.host")
                raise UsageError(f"{what}.cluster.{key}.clients", f"no client is named {host!r}", fix)
    return values


def ui_values(found: Mapping[str, object], what: str, path: Path) -> dict[str, Any]:
    """Return the values of the table of the terminal UI by key."""
    return _values(found, UI_KEYS, what, path)


def refuse_unknown(table: Iterable[str], known: Iterable[str], prefix: str) -> None:
    """Refuse keys that are not known."""
    for key in table:
        if key not in known:
            raise UsageError(f"{prefix}{key}", "unknown key", nearest(key, known) or f"known: {', '.join(known)}")


def nearest(word: str, known: Iterable[str]) -> str:
    """Return a hint with the most similar known word; empty if there is none."""
    from difflib import get_close_matches

    near = get_close_matches(word, list(known), 1)
    if near:
        return f"did you mean {near[0]}?"
    return ""


def table(raw: object, what: str, _: Path) -> dict[str, object]:
    """Return the value, if it is a table."""
    if not isinstance(raw, dict):
        raise UsageError(what, "not a section", _example(what))
    return raw


def _key_name(what: str) -> str:
    """Return the full name of a key without the file before it."""
    return re.split(r": (?=context\b|ui\b)", what, maxsplit=1)[-1]


def _example(what: str) -> str:
    """Return how to correct the key of this full name, such as `FILE: context.prod.clients[0].port`."""
    name = _key_name(what)
    if not re.search(r"\.(clients|tokens|waivers)\[\d+\]$", name) or ".cluster." in name:
        name = re.sub(r"\[\d+\]$", "", name)  # a list of values is set as a whole
    if name.startswith("ui."):
        return example_hint(parse_key(name), "")
    if found := re.fullmatch(rf"context\.(.+?)\.((?:{'|'.join(CONTEXT_KEYS)})\b.*)", name):
        return example_hint(parse_key(found[2]), found[1])
    return "correct the file; see hsmctl help configuration"


def _tokens(raw: object, what: str, path: Path) -> tuple[TokenEntry, ...]:
    from hsmctl.base.settings.entries import TokenEntry

    rows = _entries(raw, what, path, TOKEN_KEYS)
    _refuse_missing(rows, what, "name", "module")
    return tuple(TokenEntry(**row) for row in rows)


def _clients(raw: object, what: str, path: Path) -> tuple[ClientEntry, ...]:
    from hsmctl.base.settings.entries import ClientEntry

    rows = _entries(raw, what, path, CLIENT_KEYS)
    _refuse_missing(rows, what, "name")
    for place, row in enumerate(rows):
        elsewhere = row.get("host") or row.get("exec")
        if "exec" in row and not (row["exec"] and row["exec"][0] and "\0" not in "".join(row["exec"])):
            raise UsageError(f"{what}[{place}].exec", "not a command", _example(f"{what}[{place}].exec"))
        if "exec" in row and (ssh := [key for key in ("host", "user", "port") if key in row]):
            raise UsageError(f"{what}[{place}].exec", f"{ssh[0]} is for SSH, which exec replaces", "remove one of them")
        if row["name"] == _THIS_MACHINE and elsewhere:
            raise UsageError(f"{what}[{place}].name", "the name local is reserved for this machine", "use another name")
        if row["name"] != _THIS_MACHINE and not elsewhere and not row.get("source"):
            raise UsageError(f"{what}[{place}]", "needs host, exec or source", _example(f"{what}[{place}].host"))
    return tuple(ClientEntry(**row) for row in rows)


def _cluster_tables(raw: object, what: str, path: Path) -> Mapping[str, ClusterEntry]:
    from hsmctl.base.settings.entries import ClusterEntry

    if isinstance(raw, str | list):
        raise UsageError(what, "not a section", "did you mean clusters?")
    entries = {}
    for key, entry in table(raw, what, path).items():
        where = f"{what}.{key}"
        if not key:
            raise UsageError(what, "a section has no cluster ID or name", _example(what))
        entries[key] = ClusterEntry(**_values(table(entry, where, path), CLUSTER_KEYS, where, path))
    return entries


def _accounts(raw: object, what: str, path: Path) -> Mapping[str, AccountEntry]:
    from hsmctl.base.settings.entries import AccountEntry

    entries = {}
    for account, raw_entry in table(raw, what, path).items():
        where = f"{what}.{account}"
        if account != EVERY_ACCOUNT:
            _account(account, where, path)
        entry = AccountEntry(**_values(table(raw_entry, where, path), ACCOUNT_KEYS, where, path))
        if why := _access_problem(account, entry):
            raise UsageError(where, why, _example(where))
        entries[account] = entry
    return entries


def _access_problem(account: str, entry: AccountEntry) -> str:
    if bool(entry.profile) == bool(entry.role):
        return "needs either profile or role"
    if entry.profile and entry.external_id:
        return "external_id is for role; a profile has its own"
    if account == EVERY_ACCOUNT and (entry.profile or entry.role.startswith("arn:")):
        return "a profile or an ARN belongs to one account; give the name of a role"
    if entry.role and not re.fullmatch(rf"(arn:[\w-]+:iam::{re.escape(account)}:role/)?\w[\w+=,.@/-]*", entry.role):
        return "role is neither the name of a role nor its ARN in this account"
    return ""


def _waivers(raw: object, what: str, path: Path) -> tuple[Waiver, ...]:
    from hsmctl.base.waiver import Waiver

    places = [(f"{what}[{place}]", entry) for place, entry in enumerate(_list(raw, what))]
    rows = [_values(table(entry, where, path), WAIVER_KEYS, where, path) for where, entry in places]
    _refuse_missing(rows, what, "rule", "reason", "until")
    return tuple(Waiver(**row) for row in rows)


def _entries(raw: object, what: str, path: Path, keys: Keys) -> list[dict[str, Any]]:
    """Return the tables of a list; two tables cannot have the same name."""
    if isinstance(raw, dict):
        fix = f"write its heading with two brackets, as in [[{_key_name(what)}]], or run: " + _example(what)
        raise UsageError(what, "not a list", fix)
    places = [(f"{what}[{place}]", entry) for place, entry in enumerate(_list(raw, what))]
    rows = [_values(table(entry, where, path), keys, where, path) for where, entry in places]
    names = [row["name"] for row in rows if "name" in row]
    if len(set(names)) < len(names):
        raise UsageError(what, "two entries have the same name", "choose different names")
    return rows


def _refuse_missing(rows: Iterable[Mapping[str, object]], what: str, *needed: str) -> None:
    for place, row in enumerate(rows):
        for key in needed:
            if not row.get(key):
                raise UsageError(f"{what}[{place}].{key}", "missing", _example(f"{what}[{place}].{key}"))


def _values(table: Mapping[str, object], keys: Keys, what: str, path: Path) -> dict[str, Any]:
    refuse_unknown(table, keys, f"{what}.")
    return {key: PARSERS[keys[key]](value, f"{what}.{key}", path) for key, value in table.items()}


def _list(raw: object, what: str) -> list[object]:
    if not isinstance(raw, list):
        raise UsageError(what, "not a list", _example(what))
    return raw


def _string(raw: object, what: str, _: Path) -> str:
    if not isinstance(raw, str):
        raise UsageError(what, "not a string", _example(what))
    return raw


def _strings(raw: object, what: str, path: Path) -> tuple[str, ...]:
    return tuple(_string(entry, f"{what}[{place}]", path) for place, entry in enumerate(_list(raw, what)))


def _string_map(raw: object, what: str, path: Path) -> Mapping[str, str]:
    return {key: _string(value, f"{what}.{key}", path) for key, value in table(raw, what, path).items()}


def _port(raw: object, what: str, _: Path) -> int:
    if isinstance(raw, bool) or not isinstance(raw, int) or not 0 < raw < 65536:
        raise UsageError(what, "not a TCP port", _example(what))
    return raw


def _slot(raw: object, what: str, _: Path) -> int:
    if isinstance(raw, bool) or not isinstance(raw, int) or raw < 0:
        raise UsageError(what, "not a slot", _example(what))
    return raw


def _hsm_count(raw: object, what: str, _: Path) -> int:
    if isinstance(raw, bool) or not isinstance(raw, int) or not 0 <= raw <= _MOST_HSMS:
        raise UsageError(what, f"not a number from 0 to {_MOST_HSMS}", _example(what))
    return raw


def _flag(raw: object, what: str, _: Path) -> bool:
    if not isinstance(raw, bool):
        raise UsageError(what, "not true or false", _example(what))
    return raw


def _price(raw: object, what: str, _: Path) -> Decimal:
    amount = Decimal(raw) if isinstance(raw, int | Decimal) and not isinstance(raw, bool) else Decimal("nan")
    if not amount.is_finite() or not 0 <= amount < 1_000_000:
        raise UsageError(what, "not an amount in USD per HSM and hour", _example(what))
    return amount


def _date(raw: object, what: str, _: Path) -> date:
    """Return a date, with or without quotes."""
    try:
        if type(raw) is date:
            return raw
        return date.fromisoformat(str(raw))
    except ValueError as error:
        raise UsageError(what, "not a date", _example(what)) from error


def _account(raw: object, what: str, path: Path) -> str:
    if not re.fullmatch(r"\d{12}", _string(raw, what, path)):
        raise UsageError(what, "not a 12-digit account ID", _example(what))
    return str(raw)


def _state(raw: object, what: str, path: Path) -> StateUrl:
    from hsmctl.base.state_url import state_url

    return state_url(_string(raw, what, path), what)


def _kind(raw: object, what: str, path: Path) -> ContextKind:
    word = _string(raw, what, path)
    if word not in list(ContextKind):
        raise UsageError(what, f"unknown kind {word}", nearest(word, ContextKind) or "aws")
    return ContextKind(word)


def _cli_mode(raw: object, what: str, path: Path) -> CliMode:
    from hsmctl.base.settings.entries import CliMode

    word = _string(raw, what, path)
    if word not in list(CliMode):
        raise UsageError(what, f"{word} is not auto, interactive or single", nearest(word, CliMode))
    return CliMode(word)


def _path(raw: object, what: str, path: Path) -> Path:
    """Return a path; a relative one starts at the folder of the configuration file."""
    return path.parent / at_home(_string(raw, what, path))


def _paths(raw: object, what: str, path: Path) -> tuple[Path, ...]:
    return tuple(_path(entry, f"{what}[{place}]", path) for place, entry in enumerate(_list(raw, what)))


def _module(raw: object, what: str, path: Path) -> str:
    return str(_path(raw, what, path))


def _source(raw: object, what: str, path: Path) -> Source:
    try:
        return parse_source(raw, what, path.parent)
    except UsageError as error:
        raise UsageError(what, error.why, _example(what) + f"; {error.hint}") from error


def _sources(raw: object, what: str, path: Path) -> Mapping[str, Source]:
    return {user.lower(): _source(each, f"{what}.{user}", path) for user, each in table(raw, what, path).items()}


def _key_place(raw: object, what: str, path: Path) -> str:
    text = _string(raw, what, path)
    if text.startswith(URI_PREFIX):
        return text
    return str(_path(text, what, path))


def _key_places(raw: object, what: str, path: Path) -> Mapping[str, str]:
    return {user.lower(): _key_place(place, f"{what}.{user}", path) for user, place in table(raw, what, path).items()}


def _file_source(raw: object, what: str, path: Path) -> Source:
    return Source(SourceKind.FILE, (_module(raw, what, path),))


_Parser = Callable[[object, str, Path], object]
"""Checks and converts a value; gets the full name of the key, for errors, and the path of the file."""

PARSERS: Mapping[Kind, _Parser] = {
    Kind.TEXT: _string,
    Kind.TEXTS: _strings,
    Kind.TEXT_MAP: _string_map,
    Kind.FLAG: _flag,
    Kind.PORT: _port,
    Kind.SLOT: _slot,
    Kind.HSM_COUNT: _hsm_count,
    Kind.PRICE: _price,
    Kind.DATE: _date,
    Kind.ACCOUNT_ID: _account,
    Kind.STATE_URL: _state,
    Kind.CONTEXT_KIND: _kind,
    Kind.CLI_MODE: _cli_mode,
    Kind.PATH: _path,
    Kind.PATHS: _paths,
    Kind.LIBRARY: _module,
    Kind.SOURCE: _source,
    Kind.SOURCES: _sources,
    Kind.SECRET_FILE: _file_source,
    Kind.KEY_PLACE: _key_place,
    Kind.KEY_PLACES: _key_places,
    Kind.TOKENS: _tokens,
    Kind.CLIENTS: _clients,
    Kind.WAIVERS: _waivers,
    Kind.CLUSTERS: _cluster_tables,
    Kind.ACCOUNTS: _accounts,
    Kind.COMMAND: _strings,
}
