"""Completes the commands that an answer suggests, so that they run as they are printed.

A command's result document can contain `Advice`: text with a suggested command in it, which may not know its cluster or
context yet. Before any format is written, `Output` calls `with_runnable_commands`. It walks through the dataclasses,
tuples, lists and dicts of the document, and returns a copy in which each such command is complete.
"""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import fields, is_dataclass, replace
from functools import cache
from operator import is_
from typing import Any, cast

from hsmctl.base.command import Advice, ShellContext, for_cluster, in_context
from hsmctl.base.settings import Context, ContextKind, Flags

_PLAIN = frozenset({str, int, float, bool, bytes, type(None)})
"""The types that cannot contain a suggested command. `Advice` is a subclass of `str`, and is not among them."""


def with_runnable_commands[T](
    document: T, context: ShellContext, cluster: str | None, *, reword: Callable[[str], str] = str
) -> T:
    """Return the document or text with the cluster and context added to its suggested commands.

    Args:
        context: What a suggested command needs in order to use the same context as the
            running one.
        cluster: The cluster for commands that name none. A row's own `cluster_id` takes precedence.
        reword: Gives each piece of advice the form that the output format needs.
    """
    return cast(T, _Completion(context, reword).complete(document, cluster))


def shell_context_of(context: Context, flags: Flags) -> ShellContext:
    """Return what a suggested command needs to work in the context that these options choose."""
    endpoint_url = flags.endpoint_url or ""
    return ShellContext(
        options={
            "--lab": flags.lab,
            "--context": flags.context or "",
            "--profile": flags.profile or "",
            "--region": flags.region or "",
            "--endpoint-url": endpoint_url,
        },
        aws_options={
            "--region": context.region or "",
            "--profile": context.profile or "",
            "--endpoint-url": endpoint_url,
        },
        profiles_by_account={account: entry.profile for account, entry in context.accounts.items()},
    )


def shell_context_of_ui(context: Context) -> ShellContext:
    """Return what a suggested command needs to work in a context of the UI, whose region may have been switched."""
    flags = Flags(context=context.name, profile=context.profile, region=context.region)
    if context.kind is ContextKind.LAB:
        flags = Flags(lab=True)
    return shell_context_of(context, flags)


class _Completion:
    """One walk through a document. An object that many rows share, such as a network hop, is done once."""

    def __init__(self, context: ShellContext, reword: Callable[[str], str]) -> None:
        self._context = context
        self._reword = reword
        self._completed: defaultdict[str | None, dict[int, object]] = defaultdict(dict)
        """By cluster and `id` of the part; the document keeps its parts alive."""

    def complete(self, value: Any, cluster: str | None) -> object:  # noqa: ANN401 - any part of a document
        """Return a part of the document with its commands completed."""
        completed = self._completed[cluster]
        if type(value) in (tuple, list):
            elements = [completed.get(id(element)) or self.complete(element, cluster) for element in value]
            if all(map(is_, elements, value, strict=True)):
                return value
            return type(value)(elements)
        if type(value) is dict:
            return {name: self.complete(element, cluster) for name, element in value.items()}
        if isinstance(value, Advice):
            return self._reword(in_context(for_cluster(value, cluster), self._context))
        if not _field_names(value.__class__):
            return value
        row = self._complete_row(value, cluster)
        completed[id(value)] = row
        return row

    def _complete_row(self, row: Any, cluster: str | None) -> object:  # noqa: ANN401 - any dataclass
        """Return a dataclass with its fields completed; the same object if nothing has changed."""
        cluster = getattr(row, "cluster_id", None) or cluster
        changes = {}
        for name in _field_names(row.__class__):
            old = getattr(row, name)
            if type(old) not in _PLAIN and (new := self.complete(old, cluster)) is not old:
                changes[name] = new
        if changes:
            return replace(row, **changes)
        return row


@cache
def _field_names(kind: type) -> tuple[str, ...]:
    """Return the names of a dataclass's fields; empty for any other class, or if `holds_advice` is false."""
    if is_dataclass(kind) and getattr(kind, "holds_advice", True):
        return tuple(field.name for field in fields(kind))
    return ()
