"""Records in the configuration what a plan creates.

A plan names the settings. The terminal UI, and a command with `--save`, add the step that writes them; otherwise the
result has the `config set` that does the same. A file that cannot be written stops no operation.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from hsmctl.base.errors import Denied, HsmctlError, Partial, explained
from hsmctl.base.polling import Wait
from hsmctl.base.settings import Context, Settings
from hsmctl.base.settings.clusters import unassigned_clients
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.base.settings.hints import ClusterSection
from hsmctl.base.settings.keys import parse_key
from hsmctl.base.settings.loader import LAB, config_path, config_text, context_from
from hsmctl.base.settings.typed import typed_value
from hsmctl.change.operation_run import Playbook, Runner
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.new_settings import SAVE_SETTINGS, NewSettings
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Plan, Step

if TYPE_CHECKING:
    from hsmctl.base.settings.editor import ConfigFile

_NOT_SAVED = "not_saved"


@dataclass(frozen=True, kw_only=True)
class SavedContext(Inputs):
    """A context and its file."""

    file: str
    context: str

    @classmethod
    def current(cls, settings: Settings, environ: Mapping[str, str]) -> SavedContext:
        """The context of this run."""
        name = settings.context.name
        path = settings.lab_home / "context.toml" if name == LAB else config_path(environ)
        return cls(file=str(path.absolute()), context=name)

    def check(self, new: NewSettings) -> None:
        """Raise an error unless the settings can be saved; nothing is written."""
        from hsmctl.base.settings.editor import ConfigFile

        path = Path(self.file)
        with explained(path, "read"):
            mode = path.stat().st_mode
        if not (stat.S_ISREG(mode) and mode & stat.S_IWUSR and os.access(path.resolve().parent, os.W_OK)):
            raise Denied(self.file, "it cannot be changed", "omit --save")
        self._edit(ConfigFile(path, config_text(path)), new)

    def save(self, new: NewSettings) -> None:
        """Write the settings."""
        from hsmctl.base.settings.editor import editing

        self.check(new)  # the editor would create a missing file
        with editing(Path(self.file)) as file:
            self._edit(file, new)

    def _edit(self, file: ConfigFile, new: NewSettings) -> None:
        if new.removes and new.section:
            file.unset(self.context, f"cluster.{new.section.name}")
        else:
            file.set(self.context, new.dotted, add=new.add, like=new.like)


def with_save_step(plan: Plan, target: SavedContext) -> Plan:
    """The plan with the step that saves its settings. It comes before the last, whose check may fail.

    A section is renamed or removed only after all steps, when that has happened to its cluster.

    Raises:
        HsmctlError: they could not be saved.
    """
    if plan.settings is None or not plan.steps:
        return with_save_advice(plan)
    target.check(plan.settings)
    step = Step(
        action=SAVE_SETTINGS,
        says=f"{plan.settings.action} {target.context}",
        effect=Effect.WAIT,
        inputs=target.stored() | plan.settings.stored(),
    )
    if plan.settings.removes or plan.settings.new_section_name:
        return replace(plan, steps=(*plan.steps, step))
    return replace(plan, steps=(*plan.steps[:-1], step, plan.steps[-1]))


def with_save_advice(plan: Plan) -> Plan:
    """The plan with the command that saves its settings, as a warning."""
    if plan.settings is None:
        return plan
    return replace(plan, warnings=(*plan.warnings, plan.settings.advice))


def saving_playbook(playbook: Playbook, use: Callable[[NewSettings], None]) -> Playbook:
    """The playbook that also runs the step; `use` gets the settings when they are saved."""

    def save(step: Step, _: StepResults) -> Wait[StepResults]:
        target = SavedContext.of(step.inputs)
        yield f"writing {target.file}"
        if new := NewSettings.of(step.inputs):
            try:
                target.save(new)
            except HsmctlError as error:
                return {_NOT_SAVED: str(error)}
            use(new)
        return {}

    def check_result(plan: Plan, results: StepResults) -> None:
        playbook.check_result(plan, results)
        if plan.settings and _NOT_SAVED in results:
            what = f"the change is done, but hsmctl could not {plan.settings.action}"
            raise Partial(what, results[_NOT_SAVED], plan.settings.command)

    return replace(playbook, runners={**playbook.runners, SAVE_SETTINGS: Runner(save)}, check_result=check_result)


def has_saved(step: Step, results: StepResults) -> bool:
    """Whether a finished step has written settings."""
    return step.action == SAVE_SETTINGS and _NOT_SAVED not in results


def context_with(context: Context, new: NewSettings | None) -> Context:
    """The context as it is when these settings are saved."""
    if new is None:
        return context
    if new.section is None:
        return replace(context, **_changes(context, context, new))
    if new.removes or new.new_section_name:
        return replace(context, cluster=_with_moved_section(context.cluster, new.section, new.new_section_name))
    own = context.cluster.get(new.section.name) or context.cluster.get(new.like) or ClusterEntry()
    return replace(context, cluster={**context.cluster, new.section.name: replace(own, **_changes(context, own, new))})


def _with_moved_section(
    sections: Mapping[str, ClusterEntry], section: ClusterSection, new_name: str
) -> dict[str, ClusterEntry]:
    """The sections after one was renamed, or copied from the one that it is like; without `new_name`, removed."""
    moved_sections = dict(sections)
    entry = moved_sections.pop(section.name, None) or sections.get(section.like)
    if entry and new_name:
        moved_sections[new_name] = entry
    return moved_sections


def _changes(context: Context, own: Context | ClusterEntry, new: NewSettings) -> dict[str, Any]:
    """The new values of the fields of a context or a section."""
    entry = _entry(new.values)
    changes: dict[str, Any] = {key: getattr(entry, key) for key in new.values if "." not in key}
    changes["passwords"] = {**own.passwords, **entry.passwords}
    changes["admin_keys"] = {**own.admin_keys, **entry.admin_keys}
    if new.add:
        inherited = {
            "crypto_users": context.crypto_users,
            "clients": tuple(client.name for client in unassigned_clients(context)),
        }
        for key in inherited.keys() & changes.keys():
            earlier = inherited[key] if getattr(own, key) is None else getattr(own, key)
            changes[key] = tuple(dict.fromkeys((*earlier, *changes[key])))
    return changes


def _entry(values: Mapping[str, str]) -> ClusterEntry:
    """Typed values as the loader reads them. Their paths are absolute, and their hosts exist."""
    table: dict[str, Any] = {"passwords": {}, "admin_keys": {}}
    for name, text in values.items():
        value = typed_value(parse_key(f"cluster.any.{name}"), text)
        key, _, user = name.partition(".")
        if user:
            table[key][user] = value
        else:
            table[key] = value
    clients = [{"name": name, "host": name} for name in table.get("clients", ())]
    return context_from("any", {"clients": clients, "cluster": {"any": table}}, Path()).cluster["any"]
