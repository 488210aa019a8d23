"""Updates hsmctl's configuration file with what a plan creates, such as the location of a new user's password.

The terminal UI, and a command with `--save`, add a step that writes the plan's `NewSettings`. Otherwise the operator is
shown the `config set` command that does the same.

Whether the file can be written is checked when planning. If writing fails later all the same, the operation still runs
to its end, and then reports a partial result.
"""

import os
import stat
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, override

from hsmctl.base.errors import Denied, HsmctlError, Partial, file_errors
from hsmctl.base.polling import Wait
from hsmctl.base.settings import Context, Settings
from hsmctl.base.settings.clusters import unassigned_clients
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.base.settings.hints import ClusterSection
from hsmctl.base.settings.keys import parse_key
from hsmctl.base.settings.loader import LAB, config_path, config_text, context_from
from hsmctl.base.settings.typed import typed_value
from hsmctl.change.action import Action, served_by
from hsmctl.change.playbook import Playbook
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.new_settings import SAVE_SETTINGS, NewSettings
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Plan, Step

if TYPE_CHECKING:
    from hsmctl.base.settings.editor import ConfigFile

_NOT_SAVED = "not_saved"
"""The name of the step result that has the error if the settings could not be written."""


@dataclass(frozen=True, kw_only=True)
class SavedContext(Inputs):
    """The configuration file and the name of the context in which settings are to be saved."""

    file: str
    context: str

    @classmethod
    def current(cls, settings: Settings, environ: Mapping[str, str]) -> SavedContext:
        """Return the file and the context that this command uses."""
        name = settings.context.name
        path = settings.lab_home / "context.toml" if name == LAB else config_path(environ)
        return cls(file=str(path.absolute()), context=name)

    def check(self, new_settings: NewSettings) -> None:
        """Raise an error unless the settings can be saved; nothing is written."""
        from hsmctl.base.settings.editor import ConfigFile

        path = Path(self.file)
        with file_errors(path, "read"):
            mode = path.stat().st_mode
        if not (stat.S_ISREG(mode) and mode & stat.S_IWUSR and os.access(path.resolve().parent, os.W_OK)):
            raise Denied(self.file, "it cannot be changed", "omit --save")
        self._edit(ConfigFile(path, config_text(path)), new_settings)

    def save(self, new_settings: NewSettings) -> None:
        """Write the settings."""
        from hsmctl.base.settings.editor import edit_config

        self.check(new_settings)  # the editor would create a missing file
        with edit_config(Path(self.file)) as file:
            self._edit(file, new_settings)

    def _edit(self, file: ConfigFile, new_settings: NewSettings) -> None:
        if new_settings.removes and new_settings.section:
            file.unset(self.context, f"cluster.{new_settings.section.name}")
        elif new_settings.values:
            file.set(self.context, new_settings.dotted, add=new_settings.add, like=new_settings.like)
        for name in new_settings.unset:
            file.unset(self.context, name)


@dataclass(frozen=True, kw_only=True)
class SaveSettings(Action[Callable[[NewSettings], None]]):
    """Writes the `NewSettings` among its inputs, and passes them to its service, which applies them in this process."""

    action = SAVE_SETTINGS
    effect = Effect.WAIT
    impact = Impact.NONE

    target: SavedContext

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield f"writing {self.target.file}"
        if new := NewSettings.of(self.planned.inputs):
            try:
                self.target.save(new)
            except HsmctlError as error:
                return {_NOT_SAVED: str(error)}
            self.service(new)
        return {}


def with_save_step(plan: Plan, target: SavedContext) -> Plan:
    """Return the plan with a step that saves its settings.

    The step comes before the last one, whose check may fail although the change has been made. A section is renamed or
    removed only after all steps, when that has happened to its cluster. A plan without steps only gets the advice.

    Raises HsmctlError if the settings could not be saved.
    """
    if plan.settings is None or not plan.steps:
        return with_save_advice(plan)
    target.check(plan.settings)
    step = SaveSettings(target=target).step(f"{plan.settings.action} {target.context}")
    step = replace(step, inputs={**step.inputs, **plan.settings.stored()})
    if plan.settings.removes or plan.settings.new_section_name:
        return replace(plan, steps=(*plan.steps, step))
    return replace(plan, steps=(*plan.steps[:-1], step, plan.steps[-1]))


def with_save_advice(plan: Plan) -> Plan:
    """Return the plan with a warning that has the command to save its settings."""
    if plan.settings is None:
        return plan
    return replace(plan, warnings=(*plan.warnings, plan.settings.advice))


def saving_playbook(playbook: Playbook, use: Callable[[NewSettings], None]) -> Playbook:
    """Return the playbook extended by the step that saves settings.

    A failure to save is kept as a step result, so that the remaining steps still run; `check_result` then raises
    Partial with the command that saves the settings.

    Args:
        use: Is called with the settings once they are saved, so that the running process can apply them.
    """

    def check_result(plan: Plan, results: StepResults) -> None:
        playbook.check_result(plan, results)
        if plan.settings and _NOT_SAVED in results:
            what = f"the change is done, but hsmctl could not {plan.settings.action}"
            raise Partial(what, results[_NOT_SAVED], plan.settings.command)

    return replace(
        playbook,
        actions={**playbook.actions, **served_by(use, SaveSettings)},
        check_result=check_result,
    )


def has_saved(step: Step, results: StepResults) -> bool:
    """Return whether a finished step has written settings."""
    return step.action == SAVE_SETTINGS and _NOT_SAVED not in results


def context_with(context: Context, new_settings: NewSettings | None) -> Context:
    """Return the context as it will be once these settings are saved; no file is changed.

    A section that does not exist yet starts as a copy of the section named in `like`, or else empty. For example, two
    clusters with the Name tag `orders` share the section `orders`. To change only one of them, a section is added under
    its id with `like="orders"`, so that it keeps its other settings.
    """
    if new_settings is None:
        return context
    for name in new_settings.unset:
        context = _without_entry(context, name)
    if new_settings.section is None:
        return replace(context, **_changed_fields(context, context, new_settings))
    if new_settings.removes or new_settings.new_section_name:
        return replace(
            context, cluster=_with_moved_section(context.cluster, new_settings.section, new_settings.new_section_name)
        )
    section_settings = (
        context.cluster.get(new_settings.section.name) or context.cluster.get(new_settings.like) or ClusterEntry()
    )
    return replace(
        context,
        cluster={
            **context.cluster,
            new_settings.section.name: replace(
                section_settings, **_changed_fields(context, section_settings, new_settings)
            ),
        },
    )


def _without_entry(context: Context, name: str) -> Context:
    """Return the context without a user's entry, such as `passwords.anna` or `cluster.prod.admin_keys.anna`."""
    *section_path, table, user = map(str, parse_key(name).parts)

    def changes(current: Context | ClusterEntry) -> dict[str, Any]:
        return {table: {other: value for other, value in getattr(current, table).items() if other != user}}

    if not section_path:
        return replace(context, **changes(context))
    sections = dict(context.cluster)
    section_name = section_path[-1]
    if section := sections.get(section_name):
        sections[section_name] = replace(section, **changes(section))
        if sections[section_name] == ClusterEntry():  # the file loses an empty section too
            del sections[section_name]
    return replace(context, cluster=sections)


def _with_moved_section(
    sections: Mapping[str, ClusterEntry], section: ClusterSection, new_name: str
) -> dict[str, ClusterEntry]:
    """Return the sections after one was renamed to `new_name`, or removed if that is empty.

    If the section does not exist, the cluster has been sharing the one named in `section.like`. That one stays for the
    other clusters, and is copied to the new name.
    """
    moved_sections = dict(sections)
    entry = moved_sections.pop(section.name, None) or sections.get(section.like)
    if entry and new_name:
        moved_sections[new_name] = entry
    return moved_sections


def _changed_fields(context: Context, current: Context | ClusterEntry, new_settings: NewSettings) -> dict[str, Any]:
    """Return the new values, by field, for `current`, which is the context itself or one of its sections.

    A list that is extended (`add`), and that the section does not set yet, starts from the list that it inherits: the
    context's crypto users, or the client hosts that no section lists.
    """
    entry = _parse_section(new_settings.values)
    changes: dict[str, Any] = {key: getattr(entry, key) for key in new_settings.values if "." not in key}
    changes["passwords"] = {**current.passwords, **entry.passwords}
    changes["admin_keys"] = {**current.admin_keys, **entry.admin_keys}
    if new_settings.add:
        inherited = {
            "crypto_users": context.crypto_users,
            "clients": tuple(client.name for client in unassigned_clients(context)),
        }
        for key in inherited.keys() & changes.keys():
            earlier = inherited[key] if getattr(current, key) is None else getattr(current, key)
            changes[key] = tuple(dict.fromkeys((*earlier, *changes[key])))
    return changes


def _parse_section(values: Mapping[str, str]) -> ClusterEntry:
    """Parse the texts of settings as the configuration loader does, by loading a minimal context.

    Their paths must be absolute. The hosts that they name are declared in that context, so that it is valid.
    """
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
