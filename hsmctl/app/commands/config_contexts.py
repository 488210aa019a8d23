"""The command `config get-contexts`, which lists the contexts and marks the current one.

The lab has its context in a file of its own, and is listed if that file exists.
"""

from dataclasses import dataclass

from hsmctl.base.command import Command
from hsmctl.base.settings import Context
from hsmctl.base.settings.loader import LAB, config_path, config_text, folders, load_lab_context, read, selected_context
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column
from hsmctl.cli.verb import verb
from hsmctl.cli.view import list_view


@dataclass(frozen=True, slots=True, kw_only=True)
class ContextRow:
    """One row of `config get-contexts`."""

    name: str
    current: bool
    """Whether commands in this shell use it."""
    profile: str | None
    region: str | None
    account_id: str | None
    read_only: bool
    protect: bool
    """Whether changes need --break-glass."""


@verb("get-contexts", "hsmctl config get-contexts", "hsmctl config get-contexts -o name")
def get_contexts(session: Session) -> int:
    """List the contexts; * marks the current one."""
    from hsmctl.base.settings.editor import ConfigFile

    path = config_path(session.environ)
    contexts = dict(read(path))
    settings = folders(session.environ)
    if (settings.lab_home / "context.toml").is_file():
        contexts[LAB] = load_lab_context(settings).context
    current_name = (
        selected_context(session.flags, session.environ) or ConfigFile(path, config_text(path)).default_context
    )
    rows = tuple(_row(name, context, current_name) for name, context in contexts.items())
    return session.show_local(CONTEXTS, rows)


def _row(name: str, context: Context, current_name: str) -> ContextRow:
    return ContextRow(
        name=name,
        current=name == current_name,
        profile=context.profile or None,
        region=context.region or None,
        account_id=context.account_id or None,
        read_only=context.read_only,
        protect=context.protect,
    )


def _changes_cell(row: ContextRow) -> str:
    """Return whether the context allows changes, as the word for the column CHANGES."""
    if row.read_only:
        return "refused"
    if row.protect:
        return "protected"
    return "allowed"


CONTEXTS = list_view(
    "config.get-contexts@1",
    ContextRow,
    [
        Column(title="CURRENT", cell=lambda row: "*" if row.current else ""),
        Column(title="NAME", cell=lambda row: row.name),
        Column(title="PROFILE", cell=lambda row: row.profile or ""),
        Column(title="REGION", cell=lambda row: row.region or ""),
        Column(title="ACCOUNT", cell=lambda row: row.account_id or ""),
        Column(title="CHANGES", cell=_changes_cell),
    ],
    name=lambda row: row.name,
    nothing="There is no context yet: " + Command("config setup", cluster=None),
)
