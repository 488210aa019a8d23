"""Reads the commands of stored findings and restore tests, whose formats hold them as lines for a shell."""

from __future__ import annotations

import re
import shlex

from hsmctl.base.command import CLUSTER_AS_ARGUMENT, SAME_CLUSTER, Blank, Command, OptionValue, joined, option_values

_BLANKS = ("FILE", "KEY", "NAME", "NUMBER", "REASON", "TEXT")
_LINE = re.compile(r"""hsmctl [a-z]+ (?:'[^']*'|"'"|[\w@%+=:./ -])+""")
"""A noun and words as `shlex.quote` writes them; a sentence has other punctuation."""
_CHOICE = re.compile(" or (?=hsmctl [^']*$)")


def stored_commands(stored: str) -> str:
    """The stored command, or choice of commands, as data; any other text stays as it is."""
    if not _LINE.fullmatch(stored):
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
