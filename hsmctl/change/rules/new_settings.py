"""Describes the change of hsmctl's own configuration that should follow a plan.

For example, after a plan has created a user, the settings should say where its password is stored. The plan carries
that as `NewSettings`. `change/saving.py` either adds a step that writes them, or shows the equivalent `config set`
command.
"""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Self

from hsmctl.base.settings.hints import SECTION_NAME, ClusterSection, config_set, config_unset
from hsmctl.base.typed_json import read_as

SAVE_SETTINGS = "save-settings"
"""The action of the step that writes new settings to the configuration file."""
_INPUT = "settings"


@dataclass(frozen=True, slots=True, kw_only=True)
class NewSettings:
    """Settings of one cluster, as `config set` takes them."""

    about: str
    """What the settings record, in words that follow "save" in a message."""
    values: Mapping[str, str]
    """The new values as texts, by their keys within a cluster's section."""
    section: ClusterSection | None
    """The cluster's section to change; None to change the context's own settings."""
    add: bool = False
    """Whether values are appended to existing lists instead of replacing them."""
    removes: bool = False
    """Whether the section is removed instead; `about` then follows "remove"."""
    unset: tuple[str, ...] = ()
    """The full keys of settings to remove. Without `values`, `about` follows "remove"."""

    @property
    def new_section_name(self) -> str:
        """The name that the section gets because its cluster is renamed; empty for other settings."""
        return self.values.get(SECTION_NAME, "")

    @property
    def action(self) -> str:
        """A phrase for what saving does, such as "save the new host in the context"."""
        if self.removes or (self.unset and not self.values):
            return f"remove {self.about} from the context"
        return f"save {self.about} in the context"

    @property
    def dotted(self) -> Mapping[str, str]:
        """The values by their full keys in the context, such as `cluster.prod.clients`."""
        return self.section.settings(self.values) if self.section else self.values

    @property
    def like(self) -> str:
        """The name of the section that is copied if this one does not exist yet; empty for none."""
        return self.section.like if self.section else ""

    @property
    def command(self) -> str:
        """The command that saves them; two if settings are both set and removed."""
        if self.removes and self.section:
            return config_unset(f"cluster.{self.section.name}")
        if not self.unset:
            return config_set(self.dotted, add=self.add, like=self.like)
        if not self.values:
            return config_unset(*self.unset)
        return config_set(self.dotted, like=self.like) + " and " + config_unset(*self.unset)

    @property
    def advice(self) -> str:
        """The warning, with the command, that is shown if the plan does not save the settings itself."""
        return f"to {self.action}: " + self.command

    def stored(self) -> dict[str, str]:
        """Return the settings as the `inputs` of a step."""
        return {_INPUT: json.dumps(asdict(self))}

    @classmethod
    def of(cls, inputs: Mapping[str, str]) -> Self | None:
        """Return the settings in the `inputs` of a step, or None if it has none."""
        return read_as(cls, json.loads(inputs[_INPUT])) if _INPUT in inputs else None
