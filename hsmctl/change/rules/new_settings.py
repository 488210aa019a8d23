"""The settings that describe what a plan creates, such as a cluster's new host or the place of a user's password."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any, Self

from hsmctl.base.command import Command
from hsmctl.base.settings.hints import SECTION_NAME, ClusterSection, config_set, config_unset

SAVE_SETTINGS = "save-settings"
"""The action of the step that writes them to the configuration."""
_INPUT = "settings"


@dataclass(frozen=True, slots=True, kw_only=True)
class NewSettings:
    """Settings of one cluster, as `config set` takes them."""

    about: str
    """What they record, in words that follow "save"."""
    values: Mapping[str, str]
    """By the keys of a cluster's section."""
    section: ClusterSection | None
    """None for the context itself."""
    add: bool = False
    """Whether lists are extended."""
    removes: bool = False
    """Whether the section is removed instead; `about` then follows "remove"."""

    @property
    def new_section_name(self) -> str:
        """The name that the section gets because its cluster is renamed; empty for other settings."""
        return self.values.get(SECTION_NAME, "")

    @property
    def action(self) -> str:
        """What saving them does."""
        if self.removes:
            return f"remove {self.about} from the context"
        return f"save {self.about} in the context"

    @property
    def dotted(self) -> Mapping[str, str]:
        """The values by their keys in the context."""
        return self.section.settings(self.values) if self.section else self.values

    @property
    def like(self) -> str:
        """The section that a new one starts as a copy of."""
        return self.section.like if self.section else ""

    @property
    def command(self) -> Command:
        """The command that saves them."""
        if self.removes and self.section:
            return config_unset(f"cluster.{self.section.name}")
        return config_set(self.dotted, add=self.add, like=self.like)

    @property
    def advice(self) -> str:
        """The warning for as long as they are not saved."""
        return f"to {self.action}: " + self.command

    def stored(self) -> dict[str, str]:
        """The inputs of a step."""
        return {_INPUT: json.dumps(asdict(self))}

    @classmethod
    def of(cls, inputs: Mapping[str, str]) -> Self | None:
        """The settings among the inputs of a step."""
        return cls.from_record(json.loads(inputs.get(_INPUT, "null")))

    @classmethod
    def from_record(cls, record: Mapping[str, Any] | None) -> Self | None:
        """The settings of a stored plan, if it has any."""
        if record is None:
            return None
        section = record["section"] and ClusterSection(record["section"]["name"], record["section"]["like"])
        removes = bool(record.get("removes"))
        return cls(
            about=record["about"], values=dict(record["values"]), section=section, add=record["add"], removes=removes
        )
