"""Keeps the commands of stored texts, so that they get the context of whoever reads them.

Every text is stored as a string. The record's field `advice` lists the parts of those that hold commands.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from typing import Any

from hsmctl.base.command import (
    CLUSTER_AS_ARGUMENT,
    SAME_CLUSTER,
    Advice,
    AwsCommand,
    Blank,
    Command,
    OptionAdvice,
    OptionValue,
    for_cluster,
    joined,
    option_values,
    parts_of,
)

_FIELD = "advice"
_BLANKS = ("FILE", "KEY", "NAME", "NUMBER", "REASON", "TEXT")
_LINE = re.compile(r"""hsmctl [a-z]+ (?:'[^']*'|"'"|[\w@%+=:./ -])+""")
"""A noun and words as `shlex.quote` writes them; a sentence has other punctuation."""
_CHOICE = re.compile(" or (?=hsmctl [^']*$)")


def store_advice(record: Mapping[str, object]) -> dict[str, object]:
    """The record of JSON values, with the parts of its texts that hold commands."""
    texts = dict.fromkeys(_advice_in(record))
    if not texts:
        return dict(record)
    return {**record, _FIELD: [list(map(_stored_part, parts_of(text))) for text in texts]}


def restore_advice(record: Mapping[str, Any], cluster: str | None = None) -> Mapping[str, Any]:
    """The record with texts that know their commands again. Parts count only for the text that they spell."""
    try:
        texts = [joined("", map(_read_part, parts)) for parts in record[_FIELD]]
    except (AttributeError, KeyError, TypeError, ValueError):
        return record
    advice_by_text: dict[str, str] = {text: for_cluster(text, cluster) for text in texts if isinstance(text, Advice)}
    return {name: _with_advice(value, advice_by_text) for name, value in record.items() if name != _FIELD}


def _advice_in(value: object) -> Iterator[Advice]:
    if isinstance(value, Advice):
        yield value
    elif isinstance(value, dict):
        yield from _advice_in(list(value.values()))
    elif isinstance(value, list):
        for element in value:
            yield from _advice_in(element)


def _with_advice(value: object, advice_by_text: Mapping[str, str]) -> object:
    if isinstance(value, str):
        return advice_by_text.get(value, value)
    if isinstance(value, dict):
        return {name: _with_advice(element, advice_by_text) for name, element in value.items()}
    if isinstance(value, list):
        return [_with_advice(element, advice_by_text) for element in value]
    return value


def _stored_part(part: OptionValue | None) -> object:
    match part:
        case Command():
            return {
                "verb": part.verb,
                "arguments": _stored_part(part.arguments),
                "cluster": _stored_part(part.cluster),
                "options": [[option, _stored_part(value)] for option, value in part.options.items()],
            }
        case AwsCommand():
            return {"aws": part.call, "region": part.region, "account": part.other_account}
        case OptionAdvice():
            return {"text": part, "in_window": part.in_window}
        case Blank():
            return {"blank": part}
        case tuple():
            return list(map(_stored_part, part))
    return part


def _read_part(stored: Any) -> Any:  # noqa: ANN401 - JSON
    match stored:
        case {"verb": verb, "arguments": arguments, "cluster": cluster, "options": options}:
            return Command(verb, *_read_part(arguments), cluster=_read_part(cluster), options=dict(_read_part(options)))
        case {"aws": call, "region": region, "account": account}:
            return AwsCommand(call, region=region, other_account=account)
        case {"text": text, "in_window": str(in_window)}:
            return OptionAdvice(text, in_window=in_window)
        case {"blank": word}:
            return Blank(word)
        case list():
            return tuple(map(_read_part, stored))
    return stored


def stored_commands(stored: str) -> str:
    """A command, or choice of commands, that was stored without its parts; any other text stays as it is."""
    if isinstance(stored, Advice) or not _LINE.fullmatch(stored):
        return stored
    return joined(" or ", map(_command, _CHOICE.split(stored)))


def _command(line: str) -> Command:
    words = [Blank(word) if word in _BLANKS else word for word in shlex.split(line)[1:]]
    verb_length = 3 if words[:2] == ["sync", "hold"] else 2
    verb = " ".join(words[:verb_length])
    rest = words[verb_length:]
    arguments: list[str] = []
    options: dict[str, OptionValue] = {}
    while rest and (word := rest.pop(0)) != "--":
        if not word.startswith("--"):
            arguments.append(word)
        elif rest and not rest[0].startswith("--"):
            options[word] = (*option_values(options.get(word, ())), rest.pop(0))
        else:
            options[word] = True
    arguments += rest
    cluster = next(iter(option_values(options.pop("--cluster", ()))), SAME_CLUSTER)
    if verb in CLUSTER_AS_ARGUMENT and arguments:
        cluster = arguments.pop(0)
    if verb.startswith(("operation ", "iam ", "config ", "cluster list", "login ")) or "--backup" in options:
        return Command(verb, *arguments, cluster=None, options=options)
    return Command(verb, *arguments, cluster=cluster, options=options)
