"""The interface between the guided setup and the operator.

The setup asks a `SetupQuestion` through a `Dialog`, which the command `config setup` and the terminal UI each
implement. `Answers` holds what the command's options have answered in advance, so that the setup can also run without a
terminal.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import and_more

ALL = "all"
SKIP = "skip"
YES = "yes"
MOST_LISTED = 20
_NONE = ("none", "no")


@dataclass(frozen=True, slots=True, kw_only=True)
class SetupQuestion:
    """A question to the operator, with its proposed answers."""

    text: str
    default: str = ""
    """The answer if only Enter is pressed. If it is empty, Enter skips the question or means no."""
    about: str = ""
    """An explanation to show above the question."""
    choices: Mapping[str, str] = field(default_factory=dict)
    """Proposed answers with their descriptions; each can be chosen by its number."""
    several: bool = False
    """Whether it takes several answers, separated by commas or spaces, and `all` for every choice."""
    is_yes_or_no: bool = False

    @property
    def prompt(self) -> str:
        """Return the question with its default."""
        if self.is_yes_or_no:
            return f"{self.text} [{'Y/n' if self.default else 'y/N'}]"
        return f"{self.text} [{self.default or SKIP}]:"

    @property
    def introduction(self) -> list[str]:
        """Return the lines above the prompt."""
        listed = list(self.choices.items())[:MOST_LISTED]
        width = max((len(value) for value, _ in listed), default=0)
        lines = [self.about] if self.about else []
        lines += [f"{number:>3}  {value:<{width}}  {says}".rstrip() for number, (value, says) in enumerate(listed, 1)]
        if len(self.choices) > len(listed):
            lines.append(f"     {and_more(len(self.choices) - len(listed))}, which you can give by name")
        return lines

    def answer(self, typed: str) -> str:
        """Return the answer that the typed text stands for; empty if it means "skip" or "no".

        Numbers are replaced by their choices, and several answers are joined with commas.
        """
        typed = typed.strip() or self.default
        if self.is_yes_or_no:
            return YES if typed.lower() in ("y", YES) else ""
        means_none = self.several and typed.lower() in _NONE and typed not in self.choices
        if typed.lower() == SKIP or means_none:
            return ""
        meanings = {str(number): value for number, value in enumerate(self.choices, 1)}
        words = [typed]
        if self.several:
            meanings[ALL] = ",".join(self.choices)
            words = typed.replace(",", " ").split()
        return ",".join(word if word in self.choices else meanings.get(word.lower(), word) for word in words)


@dataclass(frozen=True, slots=True, kw_only=True)
class Answers:
    """The answers that options give in advance.

    The context's name, profile and region are not here, because they are options of every command.
    """

    clusters: tuple[str, ...] = ()
    hosts: tuple[str, ...] = ()
    """Each is `HOST`, `all`, or `HOST=SSH-NAME` for a host that AWS names differently."""
    recorded_hosts: tuple[str, ...] = ()
    """The hosts to record without a login, or `all`."""
    ssh_config: Path | None = None
    cli: str = ""
    """The path of cloudhsm-cli, for hosts on which it is not found."""
    config_folder: str = ""
    """The configuration folder of cloudhsm-cli, for hosts on which it is not found."""
    password_sources: Mapping[str, str] = field(default_factory=dict)
    """Where each password is stored, by `USER` or `CLUSTER/USER`."""
    test_passwords: bool | None = None
    """Whether to log in with the passwords; None to ask."""
    emulator: bool = False
    """Whether an AWS endpoint on this machine is confirmed to be hsmctl's emulation."""
    read_only: bool = True
    """Whether a new context refuses changes."""


class Dialog(Protocol):
    """Asks the operator questions and shows results, at a terminal or in the UI."""

    @property
    def can_ask(self) -> bool:
        """Return whether somebody is there to answer; if not, every question is skipped."""

    def ask(self, question: SetupQuestion) -> str:
        """Show the question, and return the text that the operator types.

        Raises Interrupted if the operator has ended the setup.
        """

    def tell(self, mark: Mark, text: str, fix: str = "") -> None:
        """Show a result, with the next step if there is one."""
