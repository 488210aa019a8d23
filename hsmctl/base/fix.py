"""What to do about a problem: a command, a sentence, or both."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from hsmctl.base.text_format import shell_word

_LEADING_COMMAND = re.compile(r"""hsmctl(?: (?!(?:or|then|and|&&) )(?:'[^']*'|"[^"]*"|[^\s'",;()]|,(?=\S))+)+""")
"""`hsmctl` and its words, quoted or not, up to where a hint goes on as a sentence."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Fix:
    """The next step. Only its command is ever run or given options; its sentence is for people."""

    command: str = ""
    """One command line of hsmctl, quoted for a shell."""
    says: str = ""
    title: str = ""
    """What the command does, in a few words, if its name does not say so."""
    options: str = ""
    """The options that the command needs to work in the context and region of its problem."""

    @classmethod
    def run(cls, *words: str, says: str = "") -> Fix:
        """The fix that runs hsmctl with these words, each quoted as needed."""
        return cls(command=" ".join(("hsmctl", *map(shell_word, words))), says=says)

    @classmethod
    def of_hint(cls, hint: str) -> Fix:
        """The fix for the hint of an error, which is either one command or a sentence."""
        if leading_command(hint) == hint:
            return cls(command=hint)
        return cls(says=hint)

    def in_context(self, options: str) -> Fix:
        """The same fix for the context and region that these options choose."""
        return replace(self, options=options)

    def __bool__(self) -> bool:
        return bool(self.command or self.says)

    def __str__(self) -> str:
        line = f"{self.command} {self.options}".strip() if self.command else ""
        return ": ".join(filter(None, (self.says, line)))


NO_FIX = Fix()


def leading_command(hint: str) -> str:
    """The command of hsmctl with which a hint begins; empty if it begins otherwise."""
    match = _LEADING_COMMAND.match(hint)
    return match[0] if match else ""
