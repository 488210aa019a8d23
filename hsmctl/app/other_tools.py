"""Translates a command in the style of aws or kubectl into the matching command of hsmctl.

Those tools put the verb first, as in `get clusters`, and hsmctl puts the noun first. `app/root.py` calls
`meant_command` for an unknown command, and offers the result as "did you mean". Nothing is run.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import click

_PHRASES: Mapping[str, str] = {
    "config get contexts": "config get-contexts",
    "config current context": "config show",
    "config view": "config show",
    "config list contexts": "config get-contexts",
    "config list": "config show",
    "config get": "config show",
    "config set context": "config set",
    "get contexts": "config get-contexts",
    "use context": "config use-context",
    "configure": "config setup",
    "cluster info": "cluster show",
    "get events": "timeline",
    "events": "timeline",
    "get logs": "timeline",
    "logs": "timeline",
    "log": "timeline",
    "initialize cluster": "cluster init run",
    "list tags": "cluster show",
    "tag resource": "cluster tag",
    "untag resource": "cluster untag",
    "modify backup attributes": "backup retain",
    "restore backup": "backup undelete",
    "get resource policy": "backup show",
    "put resource policy": "backup share",
    "delete resource policy": "backup unshare",
}
"""The commands that differ by more than the order of their words, by the other tool's words."""
_VERBS: Mapping[str, Sequence[str]] = {
    "get": ("list",),
    "describe": ("show", "list"),
    "create": ("create", "add"),
    "delete": ("delete", "remove"),
    "rm": ("delete", "remove"),
}
"""For a verb of the other tools, the verbs of hsmctl to try, in order."""


def meant_command(root: click.Group, arguments: Sequence[str]) -> str | None:
    """Return the command for words such as `get clusters` or `describe-backups`; None if they suggest none.

    Hyphens count as spaces. The first of `_PHRASES` with which the words begin wins. Otherwise the first two words are
    tried as verb and noun, and then as noun and verb.
    """
    words = [word for word in " ".join(arguments).replace("-", " ").split() if word not in ("aws", "cloudhsmv2")]
    for phrase, command in _PHRASES.items():
        if f"{' '.join(words)} ".startswith(f"{phrase} "):
            return command
    if len(words) < 2:
        return None
    return _command_of(root, words[1], words[0]) or _command_of(root, words[0], words[1])


def _command_of(root: click.Group, typed_noun: str, typed_verb: str) -> str | None:
    """Return hsmctl's command for a noun, which may be plural, and a verb; None if there is none.

    A noun without verbs is a command by itself, and matches only a verb that reads: `get status` gives `status`. To
    describe or show a plural is to list: `describe clusters` gives `cluster list`, but `describe cluster` gives
    `cluster show`. Otherwise the first of the verb's translations in `_VERBS` that the noun has is taken; a verb that
    is not in `_VERBS` is tried as typed.
    """
    context = click.Context(root)
    noun = root.get_command(context, typed_noun) or root.get_command(context, typed_noun.removesuffix("s"))
    if not isinstance(noun, click.Group):
        return noun.name if noun and typed_verb in ("get", "describe", "show") else None
    if typed_verb in ("describe", "show") and typed_noun != noun.name:
        typed_verb = "list"
    for name in _VERBS.get(typed_verb, (typed_verb,)):
        if verb := noun.get_command(context, name):
            return f"{noun.name} {verb.name}"
    return None
