"""The questions of the setup, the answers that options give in advance, and what a front end must offer."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from hsmctl.base.marks import Mark

ALL = "all"
SKIP = "skip"
YES = "yes"
MOST_LISTED = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Question:
    """Something that hsmctl cannot find out."""

    text: str
    default: str = ""
    """The answer if only Enter is pressed; without one, that skips the question."""
    about: str = ""
    """A sentence before the question."""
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
            lines.append(f"     and {len(self.choices) - len(listed):,} more, which you can give by name")
        return lines

    def answer(self, typed: str) -> str:
        """Parse the typed text; commas separate answers. Return nothing if the question is skipped or denied."""
        typed = typed.strip() or self.default
        if self.is_yes_or_no:
            return YES if typed.lower() in ("y", YES) else ""
        if typed.lower() == SKIP:
            return ""
        meanings = {str(number): value for number, value in enumerate(self.choices, 1)}
        words = [typed]
        if self.several:
            meanings[ALL] = ",".join(self.choices)
            words = typed.replace(",", " ").split()
        return ",".join(word if word in self.choices else meanings.get(word.lower(), word) for word in words)


@dataclass(frozen=True, slots=True, kw_only=True)
class Answers:
    """What is not asked, because it is given. The context's name, profile and region are options of every command."""

    clusters: tuple[str, ...] = ()
    hosts: tuple[str, ...] = ()
    """Each is `HOST`, `all`, or `HOST=SSH-NAME` for a host that AWS names differently."""
    recorded_hosts: tuple[str, ...] = ()
    """The hosts to record without a login, or `all`."""
    ssh_config: Path | None = None
    cli: str = ""
    config_folder: str = ""
    """For hosts on which they are not found."""
    password_sources: Mapping[str, str] = field(default_factory=dict)
    """By `USER` or `CLUSTER/USER`."""
    test_passwords: bool | None = None
    emulator: bool = False
    read_only: bool = True
    """Whether a new context refuses changes."""


class Dialog(Protocol):
    """The operator, at a terminal or in the UI."""

    @property
    def can_ask(self) -> bool:
        """Return whether somebody is there to answer; if not, every question is skipped."""

    def ask(self, question: Question) -> str:
        """Wait for what is typed.

        Raises:
            Interrupted: the operator has ended the setup.
        """

    def tell(self, mark: Mark, text: str, fix: str = "") -> None:
        """Show a result, with the next step if there is one."""
