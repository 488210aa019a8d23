"""Tab completion for the `:` line and for form fields.

`Completion` cycles through the matches as tab is pressed repeatedly. `paths` supplies the matches for file names.
"""

from collections.abc import Callable, Sequence
from itertools import islice
from pathlib import Path

from hsmctl.base.home_paths import expand_home
from hsmctl.screens.state.background.file_lookups import FILES

MAX_MATCHES = 500
"""The largest number of paths that are offered."""


class Completion:
    """Completes a text; completing again gives the next match."""

    def __init__(self, complete: Callable[[str], Sequence[str]]) -> None:
        """`complete` returns the matches for a partly typed text, best first."""
        self._complete = complete
        self._offered: tuple[str, ...] = ()
        self.typed = ""
        """The text whose matches were offered last."""

    def offer(self, text: str) -> Sequence[str]:
        """Return the matches for the text; after a completion, all matches of the text typed before it."""
        if text not in self._offered:
            self.forget()
            self.typed = text
            return self._complete(text)
        return self._offered

    def forget(self) -> None:
        """Stop cycling, so that the next tab is a first one."""
        self._offered = ()

    def begin(self, text: str) -> None:
        """Make tab cycle through the matches for `text`, even if the field already holds one of them."""
        self.typed = text
        self._offered = tuple(self._complete(text))

    def next(self, text: str) -> str | None:
        """Return the best match, or the next one after a completion; None if there is no other.

        As in a shell, the first tab keeps a text that is a whole match, even if longer ones begin with it.
        """
        if text not in self._offered:
            self.begin(text)
            return None if text in self._offered else next(iter(self._offered), None)
        if self._offered == (text,):
            return None
        following = self._offered.index(text) + 1
        return self._offered[following % len(self._offered)]


def paths(typed: str) -> Sequence[str]:
    """Return files and folders that begin with this text. Folders end with a slash; hidden files need a leading dot.

    The result is empty if the folder does not answer in time, as a hung network folder would.
    """
    return FILES.ask(typed, _list_matching_paths, unknown=())


def _list_matching_paths(typed: str) -> Sequence[str]:
    folder, slash, name_prefix = typed.rpartition("/")
    folder_path = Path()
    if slash:
        folder_path = expand_home(folder + slash)
    matches = []
    try:
        entries = (entry for entry in folder_path.iterdir() if _is_offered(entry.name, name_prefix))
        for entry in sorted(islice(entries, MAX_MATCHES)):
            ending = "/" if entry.is_dir() else ""
            matches.append(f"{folder}{slash}{entry.name}{ending}")
    except OSError:
        return ()
    return tuple(matches)


def _is_offered(name: str, prefix: str) -> bool:
    return name.startswith(prefix) and (prefix.startswith(".") or not name.startswith("."))
