"""The commands `config set` and `config unset`, which edit settings in the configuration file.

A key is a dotted path such as `clients.app1.host`, relative to a context. `ConfigFile` does the editing; this module
parses the arguments, chooses the context and the section, and validates user names and the settings of the UI.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from importlib import import_module
from typing import TYPE_CHECKING

import click

from hsmctl.base.errors import HsmctlError, Interrupted, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Ui
from hsmctl.base.settings.clusters import ID_PREFIX
from hsmctl.base.settings.keys import UI, dotted_name, parse_key
from hsmctl.base.settings.loader import LAB, config_path, folders, load, load_lab_context, selected_context
from hsmctl.base.text_format import list_names
from hsmctl.cli.parameters import Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.base.settings.editor import ConfigFile


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigChanged:
    """The keys that were changed; values are left out, because a command's arguments may be secret."""

    path: str
    context: str | None
    """The context that was changed; null if only settings of the terminal UI were named."""
    set: tuple[str, ...]
    unset: tuple[str, ...]


@verb(
    "set",
    "hsmctl -c prod config set user ops_cu password secretsmanager:hsm/ops_cu",
    "hsmctl -c prod config set clients.app1.host app1.internal",
    "hsmctl -c prod config set crypto_users billing passwords.billing file:billing.pin --add",
    "hsmctl -c prod config set cluster.orders.customer_ca ordersCA.crt",
)
@click.argument("words", nargs=-1, required=True, metavar="KEY VALUE...")
@click.option("--add", is_flag=True, help="Add the values to lists, instead of replacing the lists.")
@click.option("--create", cls=Rare, is_flag=True, help="Create the context that --context names, if it is new.")
@click.option(
    "--like", cls=Rare, metavar="CLUSTER", default="", help="Start a cluster's new section as a copy of this one's."
)
def set_values(session: Session, words: tuple[str, ...], like: str, *, add: bool, create: bool) -> int:
    """Change settings of the current context. A wrong key or value is refused, and nothing is changed.

    `hsmctl help configuration` lists the keys. Those of a client, a token or a cluster are written
    clients.NAME.KEY, tokens.NAME.KEY and cluster.NAME.KEY; a new NAME is added. Lists are separated by commas.
    Setting cluster.NAME.name renames that section.

    A password is given by its place: secretsmanager:NAME, ssm:NAME, file:PATH, keyring:SERVICE/USER,
    'command:PROGRAM ARGS', fd:N or prompt.
    """
    typed_settings = _parse_pairs(words)
    sections = _SectionNames(session, typed_settings)
    with _editing(session, typed_settings, may_create=True, create=create) as (file, context):
        settings = {
            sections.effective_key(_strip_context(key, context)): value for key, value in typed_settings.items()
        }
        file.set(context, settings, add=add, like=like)
        file.warnings += sections.warnings
        _check_user_names(settings)
        _check_ui(settings)
    changed = ConfigChanged(
        path=str(file.path), context=context or None, set=tuple(settings), unset=tuple(file.removed)
    )
    session.out.changed = file.was_written
    return session.show_local(SET, changed, warnings=tuple(file.warnings))


@verb("unset", "hsmctl -c prod config unset read_only", "hsmctl -c prod config unset user password")
@click.argument("keys", nargs=-1, required=True, metavar="KEY...")
def unset(session: Session, keys: tuple[str, ...]) -> int:
    """Remove settings of the current context, or a whole client, token or section of a cluster."""
    sections = _SectionNames(session, keys)
    with _editing(session, keys) as (file, context):
        for typed_key in keys:
            key = _strip_context(typed_key, context)
            # A key that is in the file as typed is removed there, even if a section by id overrides it.
            file.unset(context, key if file.has(context, key) else sections.effective_key(key))
    changed = ConfigChanged(path=str(file.path), context=context or None, set=(), unset=tuple(file.removed))
    session.out.changed = file.was_written
    return session.show_local(UNSET, changed, warnings=tuple(file.warnings))


@contextmanager
def _editing(
    session: Session, keys: Collection[str], *, may_create: bool = False, create: bool = False
) -> Iterator[tuple[ConfigFile, str]]:
    """Open the configuration file for editing, and yield it with the name of the context to edit.

    The context is the one that the command line or the environment selects, or else the file's default. Keys that begin
    with `ui.` belong to the terminal UI and to no context; if there are only such keys, the name is empty. The context
    `lab` has a file of its own, whose changes last only until the lab is started again.

    A first context is created read-only, as hsmctl is without any context. The warning about it does not say so if the
    command sets `read_only` itself.

    The context is not loaded, so that a wrong setting can be corrected. If the edit drops the source of a password,
    such as `file:PATH`, a warning says what it was.

    Raises UsageError if a context is needed, and none is selected or can be created.

    Args:
        keys: The keys to edit.
        may_create: Whether to create a first context if the file has none.
        create: Whether to create the selected context if the file has only others.
    """
    from hsmctl.base.settings.editor import context_name_for, edit_config

    needs_context = any(parse_key(key).parts[0] != UI for key in keys)
    context = (selected_context(session.flags, session.environ) or "") if needs_context else ""
    path = config_path(session.environ)
    if context == LAB:
        path = load_lab_context(folders(session.environ)).lab_home / "context.toml"
    with edit_config(path, session.environ) as file:
        if needs_context:
            context = context or file.default_context
            if may_create and not file.context_names:
                context = context or context_name_for(session.flags.profile)
                file.add_first_context(context, session.flags)
                kind = "context" if "read_only" in keys else "read-only context"
                file.warnings.append(f"created the {kind} {context}, which is the default")
            elif not context:
                raise UsageError(
                    "no context selected", "settings belong to a context", "choose one with --context NAME"
                )
            elif create and context not in file.context_names:
                file.add_context(context)
        if context == LAB:
            file.warnings.append("this lasts until the lab is started again")
        old_places = file.password_places(context)
        yield file, context
        new_places = file.password_places(context).values()
        file.warnings += [f"{key} was {place}" for key, place in old_places.items() if place not in new_places]


class _SectionNames:
    """Redirects a key `cluster.NAME.…` to the section `cluster.ID` of the same cluster, if there is one.

    A section by id takes precedence, so a setting under the name would be ignored. Only AWS knows which id has the
    name.
    """

    def __init__(self, session: Session, keys: Iterable[str]) -> None:
        """Ask AWS for the clusters, if a key names a cluster and the context has a section by id.

        This happens here, before the file is locked.
        """
        self.warnings: list[str] = []
        self._section_ids: list[str] = []
        self._clusters: Sequence[Cluster] = ()
        try:
            context = load(session.flags, session.environ).context
        except HsmctlError:  # the command may be about to create or to correct it
            return
        self._section_ids = [section for section in context.cluster if section.startswith(ID_PREFIX)]
        names = {_cluster_name(_strip_context(key, context.name)) for key in keys} - {""}
        if not (names and self._section_ids):
            return
        try:
            self._clusters = session.connection.account.clusters()
        except Interrupted:
            raise
        except HsmctlError as error:
            self.warnings = [
                f"cluster.{name} is ignored if {name} has a section by id ({list_names(self._section_ids)}); "
                "in that case, "
                f"write its id instead of {name} in the key. AWS could not be asked: {error}"
                for name in sorted(names)
            ]

    def effective_key(self, key: str) -> str:
        """Return the key in the section that applies to the cluster which it names.

        `cluster.orders.user` becomes `cluster.ID.user` if the cluster named orders has a section by id. The key stays
        as it is if no cluster has that name, or one with that name has no section by id and so reads the section by
        name.

        Raises UsageError if several clusters have that name, and each has a section by id.
        """
        name = _cluster_name(key)
        cluster_ids = [cluster.cluster_id for cluster in self._clusters if name and cluster.name == name]
        if not cluster_ids or any(cluster_id not in self._section_ids for cluster_id in cluster_ids):
            return key
        if len(cluster_ids) > 1:
            raise UsageError(
                key, f"several clusters are named {name}", f"write one of their ids: {list_names(cluster_ids)}"
            )
        return dotted_name(("cluster", cluster_ids[0], *parse_key(key).parts[2:]))


def _cluster_name(key: str) -> str:
    """Return the NAME of a key `cluster.NAME.…`; empty for an id, for renaming a section, and for any other key."""
    from hsmctl.base.settings.editor import renamed_section

    if renamed_section(key):
        return ""
    match parse_key(key).parts:
        case ("cluster", str(name), *_) if not name.startswith(ID_PREFIX):
            return name
    return ""


def _parse_pairs(words: Sequence[str]) -> dict[str, str]:
    """Parse KEY VALUE or KEY=VALUE. An error never repeats a leftover word, which may be part of a password."""
    pairs = {}
    rest = list(words)
    while rest:
        key, has_value, value = rest.pop(0).partition("=")
        if not (has_value or rest):
            fix = "give KEY VALUE; quote a value with spaces, and separate a list with commas"
            raise UsageError("config set", "the last key has no value", fix)
        pairs[key] = value if has_value else rest.pop(0)
    return pairs


def _strip_context(key: str, context: str) -> str:
    """Strip the context from a key, so that it may be typed as `config check` prints it."""
    return key.removeprefix(f"context.{context}.")


def _check_user_names(settings: Mapping[str, str]) -> None:
    """Raise UsageError if a setting that names HSM users contains an invalid name.

    The `user` of a client or token is not checked, because it need not be a CloudHSM user; a client's is its SSH login.
    """
    from hsmctl.base.settings.typed import typed_value
    from hsmctl.host.rules.user import check_name

    for name, text in settings.items():
        key = parse_key(name)
        if key.parts[0] not in ("clients", "tokens") and key.parts[-1] in (
            "user",
            "crypto_users",
            "count_only_users",
            "retired_users",
        ):
            value = typed_value(key, text)
            for user in value if isinstance(value, list) else [value]:
                try:
                    check_name(str(user))
                except UsageError as error:  # the value may be the whole PIN, USER:PASSWORD
                    raise UsageError(name, error.why, "give only the user's name") from None


def _check_ui(settings: Mapping[str, str]) -> None:
    """Raise an error if the terminal UI would refuse the new theme or key bindings."""
    keys = {key.removeprefix("ui.keys."): value for key, value in settings.items() if key.startswith("ui.keys.")}
    ui = Ui(theme=settings.get("ui.theme", ""), keys=keys)
    if ui != Ui():
        for _, error in import_module("hsmctl.screens").invalid_settings(ui):
            raise error


def _lines(changed: ConfigChanged, _: Page) -> Iterator[str]:
    target = f"the context {changed.context}" if changed.context else changed.path
    if changed.set:
        yield f"{Mark.PROVED.glyph} Set {', '.join(changed.set)} in {target}"
    if changed.unset:
        yield f"{Mark.PROVED.glyph} Removed {', '.join(changed.unset)} from {target}"
    if not (changed.set or changed.unset):
        yield f"{Mark.PROVED.glyph} Nothing to remove from {target}"


def _view(schema: str) -> View[ConfigChanged]:
    return View(
        schema=schema, document=ConfigChanged, lines=_lines, names=lambda changed: (*changed.set, *changed.unset)
    )


SET = _view("config.set@1")
UNSET = _view("config.unset@1")
