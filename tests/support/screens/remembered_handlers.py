"""Textual's search for the handlers of a message, done once for each class instead of for each message."""

from __future__ import annotations

from functools import cache
from inspect import isawaitable

import pytest
import textual._callback
from textual.message import Message
from textual.message_pump import MessagePump

_search = MessagePump._get_dispatch_methods


def remember_handlers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(MessagePump, "_get_dispatch_methods", _handlers)
    monkeypatch.setattr(textual._callback, "_invoke", _invoke)


def _handlers(node: MessagePump, name: str, message: Message):
    named = _named_handlers(type(node), name, type(message))
    if named is None:
        yield from _search(node, name, message)
        return
    for owner, method in named:
        if message._no_default_action:
            return
        yield owner, method.__get__(node, owner)


@cache
def _named_handlers(node_type: type, name: str, message_type: type) -> list | None:
    """The methods with this name and their classes; None if `@on` adds others, whose selectors Textual must match."""
    named = []
    for owner in node_type.__mro__:
        members = vars(owner)
        if any(issubclass(message_type, handled) for handled in members.get("_decorated_handlers", ())):
            return None
        method = members.get(f"_{name}") or members.get(name)
        if method is not None and not getattr(method, "_textual_on", None):
            named.append((owner, method))
    return named


async def _invoke(callback, *arguments):
    """As Textual's, but a signature is read only if there are arguments to leave out."""
    if arguments:
        arguments = arguments[: textual._callback.count_parameters(callback)]
    result = callback(*arguments)
    if isawaitable(result):
        return await result
    return result
