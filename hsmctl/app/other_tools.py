"""Finds the command of hsmctl that someone means who types one of aws or kubectl, which put the verb first."""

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
"""Commands that differ by more than the order of their words."""
_VERBS: Mapping[str, Sequence[str]] = {
    "get": ("list",),
    "describe": ("show", "list"),
    "create": ("create", "add"),
    "delete": ("delete", "remove"),
    "rm": ("delete", "remove"),
}
"""What a noun of hsmctl may call these verbs."""


def meant_command(root: click.Group, arguments: Sequence[str]) -> str | None:
    """Return the command for words such as `get clusters` or `describe-backups`; None if they suggest none."""
    words = [word for word in " ".join(arguments).replace("-", " ").split() if word not in ("aws", "cloudhsmv2")]
    for phrase, command in _PHRASES.items():
        if f"{' '.join(words)} ".startswith(f"{phrase} "):
            return command
    if len(words) < 2:
        return None
    return _command_of(root, words[1], words[0]) or _command_of(root, words[0], words[1])


def _command_of(root: click.Group, typed_noun: str, typed_verb: str) -> str | None:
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
