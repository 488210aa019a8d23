"""Stores and restores the suggested commands within the texts of a JSON record, such as a saved finding.

In memory, a text with commands is an `Advice`, a subclass of `str` that remembers its *parts*: plain text and commands.
The commands get the --context and --region of the current run when they are printed. JSON keeps only the string. So the
record gets an extra field `advice` with a list of parts for each such text, from which the reader rebuilds the commands
for its own context.

For example, "then run hsmctl sync check" is stored as the string "then run ", followed by an object with the command's
`verb` ("sync check"), `arguments`, `cluster` and `options`.
"""

import re
import shlex
from collections.abc import Iterator, Mapping
from string.templatelib import Template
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
    join_text,
    option_values,
    parts_of,
)
from hsmctl.base.shell_lines import shell_line

_FIELD = "advice"
_BLANKS = ("FILE", "KEY", "NAME", "NUMBER", "REASON", "TEXT")
"""The words that are taken as placeholders when a plain command line is parsed."""
_LINE = re.compile(r"""hsmctl [a-z]+ (?:'[^']*'|"'"|[\w@%+=:./ -])+""")
"""Matches a command line of hsmctl as `shlex.quote` writes it. A sentence has other punctuation, and does not match."""
_CHOICE = re.compile(" or (?=hsmctl [^']*$)")
"""Matches the ` or ` between two alternative commands."""


def store_advice(record: Mapping[str, object]) -> dict[str, object]:
    """Return a copy of the record with the field `advice` added, if any of its texts holds a command."""
    texts = dict.fromkeys(_find_advice(record))
    if not texts:
        return dict(record)
    return {**record, _FIELD: [list(map(_encode_part, parts_of(text))) for text in texts]}


def restore_advice(record: Mapping[str, Any], cluster: str | None = None) -> Mapping[str, Any]:
    """Return the record with its commands rebuilt from the field `advice`.

    Stored parts replace only a string that they spell exactly. If the field is missing or damaged, the record is
    returned unchanged.

    Args:
        cluster: The cluster for the commands that were stored without one (`SAME_CLUSTER`).
    """
    try:
        texts = [join_text("", map(_decode_part, parts)) for parts in record[_FIELD]]
    except AttributeError, KeyError, TypeError, ValueError:
        return record
    advice_by_text: dict[str, str] = {text: for_cluster(text, cluster) for text in texts if isinstance(text, Advice)}
    return {name: _with_advice(value, advice_by_text) for name, value in record.items() if name != _FIELD}


def _find_advice(value: object) -> Iterator[Advice]:
    if isinstance(value, Advice):
        yield value
    elif isinstance(value, dict):
        yield from _find_advice(list(value.values()))
    elif isinstance(value, list):
        for element in value:
            yield from _find_advice(element)


def _with_advice(value: object, advice_by_text: Mapping[str, str]) -> object:
    """Return a JSON value in which each string that is a key of `advice_by_text` is replaced."""
    if isinstance(value, str):
        return advice_by_text.get(value, value)
    if isinstance(value, dict):
        return {name: _with_advice(element, advice_by_text) for name, element in value.items()}
    if isinstance(value, list):
        return [_with_advice(element, advice_by_text) for element in value]
    return value


def _encode_part(part: OptionValue | None) -> object:
    """Return a part of a text, or a value within a command, as JSON data; `_decode_part` is the inverse.

    Plain text and other simple values stay as they are.
    """
    match part:
        case Command():
            return {
                "verb": part.verb,
                "arguments": _encode_part(part.arguments),
                "cluster": _encode_part(part.cluster),
                "options": [[option, _encode_part(value)] for option, value in part.options.items()],
            }
        case AwsCommand():
            return {"aws": shell_line(part.call), "region": part.region, "account": part.other_account}
        case OptionAdvice():
            return {"text": part, "in_window": part.in_window}
        case Blank():
            return {"blank": part}
        case tuple():
            return list(map(_encode_part, part))
    return part


def _decode_part(stored: Any) -> Any:  # noqa: ANN401 - JSON
    match stored:
        case {"verb": verb, "arguments": arguments, "cluster": cluster, "options": options}:
            return Command(
                verb, *_decode_part(arguments), cluster=_decode_part(cluster), options=dict(_decode_part(options))
            )
        case {"aws": call, "region": region, "account": account}:
            return AwsCommand(Template(call), region=region, other_account=account)
        case {"text": text, "in_window": str(in_window)}:
            return OptionAdvice(text, in_window=in_window)
        case {"blank": word}:
            return Blank(word)
        case list():
            return tuple(map(_decode_part, stored))
    return stored


def stored_commands(stored: str) -> str:
    """Parse a command, or commands joined by `or`, that was stored as a plain string without parts.

    Any other text is returned unchanged.
    """
    if isinstance(stored, Advice) or not _LINE.fullmatch(stored):
        return stored
    return join_text(" or ", map(_parse_command, _CHOICE.split(stored)))


def _parse_command(line: str) -> Command:
    """Rebuild a `Command` from a plain command line, by the habits of hsmctl's own suggestions.

    The verb has two words, or three for `sync hold`. An option takes the next word as its value, unless that is an
    option too. The cluster is the first argument of the verbs in `CLUSTER_AS_ARGUMENT`, else the value of --cluster,
    else `SAME_CLUSTER`, which is filled in later. Commands that take no cluster, and those with --backup, get None.
    """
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
