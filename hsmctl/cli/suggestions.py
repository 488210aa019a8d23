"""Gives every suggested command in a document its cluster and its context, before any format is written."""

from __future__ import annotations

from dataclasses import fields, is_dataclass, replace
from functools import cache
from operator import is_
from typing import Any, TypeVar, cast

from hsmctl.base.command import Advice, ShellContext, for_cluster, in_context

T = TypeVar("T")
_PLAIN = frozenset({str, int, float, bool, bytes, type(None)})


def with_runnable_commands(document: T, context: ShellContext, cluster: str | None) -> T:
    """The document or text with complete commands. A row's own `cluster_id` counts before `cluster`."""
    return cast("T", _complete(document, context, cluster))


def _complete(value: Any, context: ShellContext, cluster: str | None) -> object:  # noqa: ANN401 - any part of a document
    if isinstance(value, Advice):
        return in_context(for_cluster(value, cluster), context)
    if type(value) in (tuple, list):
        elements = [_complete(element, context, cluster) for element in value]
        if all(map(is_, elements, value)):
            return value
        return type(value)(elements)
    if type(value) is dict:
        return {name: _complete(element, context, cluster) for name, element in value.items()}
    cluster = getattr(value, "cluster_id", None) or cluster
    changes = {}
    for name in _field_names(value.__class__):
        old = getattr(value, name)
        if type(old) not in _PLAIN and (new := _complete(old, context, cluster)) is not old:
            changes[name] = new
    if changes:
        return replace(value, **changes)
    return value


@cache
def _field_names(kind: type) -> tuple[str, ...]:
    if is_dataclass(kind):
        return tuple(field.name for field in fields(kind))
    return ()
