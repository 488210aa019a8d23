"""Looks up files while a path is being typed, without letting a hung network folder freeze the UI.

Completion and form fields call `FILES.ask` on the event loop. It runs the lookup on a thread and waits only half a
second for it.
"""

from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Any

from hsmctl.screens.state.background.background_threads import Pool


class FileLookups:
    """Runs file lookups with a time limit, and skips a folder for as long as a lookup in it hangs."""

    def __init__(self, seconds: float) -> None:
        """Set the time limit. `seconds` is how long `ask` waits for one lookup."""
        self._seconds = seconds
        self._pool = Pool(8)
        self._unanswered: dict[str, Future[Any]] = {}

    def ask[T](self, name: str, look: Callable[[str], T], unknown: T) -> T:
        """Return `look(name)` for the path `name`, or `unknown` if its folder does not answer in time.

        While an earlier lookup in that folder or one of its parents still hangs, `unknown` is returned at once.

        Args:
            look: The function that accesses the file system; it runs on a thread.
        """
        folder = _folder(name)
        self._unanswered = {
            hung_folder: answer for hung_folder, answer in self._unanswered.items() if not answer.done()
        }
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
