"""Has a change confirmed by a text, which is typed at the terminal or given as `--confirm XXXXXX`."""

import sys
from collections.abc import Sequence
from dataclasses import dataclass

from hsmctl.base.errors import Denied, HsmctlError, UsageError
from hsmctl.base.shell_lines import shell_line
from hsmctl.change.rules.plan import confirms
from hsmctl.cli.progress_line import LINE


@dataclass(frozen=True, slots=True)
class Confirmation:
    """The text that a change must be confirmed with, and what the command line gives for it."""

    what: str
    expected: str
    typed: str | None
    """The value of --confirm; None if it was not given."""
    why: str = "it cannot be undone"
    ids: Sequence[str] = ()
    """Ids whose last characters are accepted too."""

    def refusal(self) -> HsmctlError | None:
        """Return the error that is certain without a prompt: the text is wrong, or nobody can type it."""
        if self.typed is not None:
            return self._mismatch(self.typed)
        if sys.stdin.isatty():
            return None
        fix = shell_line(t"add --confirm {self.expected}")
        return UsageError(self.what, f"{self.why}, and there is no terminal to confirm on", fix)

    def obtain(self) -> None:
        """Ask the operator to type the text, unless --confirm has given one.

        Raises:
            UsageError: there is no terminal, and --confirm was not given.
            Denied: the text does not match.
        """
        if error := self.refusal() or (self.typed is None and self._mismatch(self._ask())):
            raise error

    def _ask(self) -> str:
        with LINE.hidden():
            sys.stderr.write(f"{self.what}: {self.why}. Type {self.expected} to confirm: ")
            sys.stderr.flush()
            return sys.stdin.readline().strip()

    def _mismatch(self, typed: str) -> Denied | None:
        if confirms(typed, self.expected, self.ids):
            return None
        return Denied(self.what, "not confirmed: the typed text does not match", f"type {self.expected}")
