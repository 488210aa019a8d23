"""Look at files for a field that is being typed, without letting a network folder that hangs stop the UI."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Any, TypeVar

from hsmctl.screens.state.background_threads import Pool

T = TypeVar("T")


class FileLookups:
    """Waits briefly for each answer. A folder that did not answer is not asked again until it has."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._pool = Pool(8)
        self._unanswered: dict[str, Future[Any]] = {}

    def ask(self, name: str, look: Callable[[str], T], unknown: T) -> T:
        """Return what `look` finds out about the file with this name; `unknown` if its folder does not answer."""
        folder = _folder(name)
        self._unanswered = {hung: answer for hung, answer in self._unanswered.items() if not answer.done()}
        if folder.startswith(tuple(self._unanswered)):
            return unknown
        answer = self._pool.submit(lambda: look(name))
        wait([answer], self._seconds)
        if answer.done():
            return answer.result()
        self._unanswered[folder] = answer
        return unknown


def _folder(name: str) -> str:
    """Return the folder as it was typed, with its slash: resolving it could hang too."""
    if not name.startswith(("/", "~/")):
        name = f"./{name}"
    return name[: name.rindex("/") + 1]


FILES = FileLookups(seconds=0.5)
