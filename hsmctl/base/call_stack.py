"""Room on the interpreter's call stack.

CPython keeps frames in blocks of 16 KiB, and frees a block as soon as it is empty. A loop that happens to call across
the end of a block maps and unmaps memory at every call: thousands of times while boto3 is imported.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

_Function = TypeVar("_Function", bound=Callable[..., Any])
_WORDS = 32 * 1024
"""A frame of this size gets a block twice as large. Only the pages that are used take memory."""


def with_stack_room(function: _Function) -> _Function:
    """Give a function so large a frame that the rest of its block holds everything it calls."""
    function.__code__ = function.__code__.replace(co_stacksize=_WORDS)
    return function
