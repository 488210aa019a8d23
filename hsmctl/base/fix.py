"""The operator's next step for a problem that a check has found: a command, a sentence, or both.

The command is kept apart from the sentence, so that JSON can list it and the terminal UI can offer to run it.
"""

from dataclasses import dataclass

from hsmctl.base.command import Command, first_command, join_text


@dataclass(frozen=True, slots=True, kw_only=True)
class Fix:
    """What the operator should do about a problem. It is false if it has neither a command nor a sentence."""

    command: str = ""
    """A `Command`; empty if there is none."""
    says: str = ""
    """The advice as a sentence; empty if the command is enough."""
    title: str = ""
    """What the command does, in a few words, if its name does not say so."""

    @classmethod
    def from_hint(cls, hint: str) -> Fix:
        """Convert an error's hint, which is either one command or a sentence."""
        if isinstance(hint, Command):
            return cls(command=hint)
        return cls(says=hint)

    @property
    def shell_line(self) -> str:
        """What can be pasted into a shell: the command, or else the first one in the sentence."""
        return first_command(self.command or self.says) or self.command

    def __bool__(self) -> bool:
        return bool(self.command or self.says)

    def __str__(self) -> str:
        """Return the sentence and the command as one text, in which the command is still a `Command`."""
        return join_text(": ", (self.says, self.command))


NO_FIX = Fix()
