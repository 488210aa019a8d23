"""The names that the shell offers for a command line that is being typed.

Nothing here asks for a password, changes anything or waits for a network for longer than a second. Names with
characters that a shell would interpret are left out, because it inserts them into the command line unchanged; so are
names that look like options.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from click import Context
from click.shell_completion import CompletionItem

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import within
from hsmctl.base.private_files import write_private
from hsmctl.base.settings.loader import LAB, config_path, folders, read
from hsmctl.base.text_format import brief, printable
from hsmctl.change.rules.operation import OperationState
from hsmctl.cli.session import Session
from hsmctl.key.keys import Keys
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.state.io.key_names import stored_key_names
from hsmctl.token.rules.key import text

if TYPE_CHECKING:
    from hsmctl.connection import Connection

_LIMIT = 1.0
"""Seconds after which the shell gets only the names found until then."""
_LAB_LIMIT = 3.0
"""The same for the lab, where the time goes into computing and not into waiting for a network."""
_FRESH = timedelta(minutes=5)
"""How long the clusters of AWS are offered without asking again."""
_FORMAT = 1
_HARMLESS = re.compile(r"[\w.@%+=:,/][\w.@%+=:,/-]*")

Names = Iterable[tuple[str, str]]
"""Names, each with a short description."""


def offered(context: Context, kind: str, typed: str) -> list[CompletionItem]:
    """The names of a kind that begin with the typed text, as far as they can be found in time."""
    session = context.ensure_object(Session)
    clock = session.without_context.clock
    names: list[tuple[str, str]] = []
    deadline = clock.monotonic() + (_LAB_LIMIT if session.names_lab else _LIMIT)

    def find() -> None:
        for name, says in _KINDS[kind](session):
            names.append((name, says))

    with suppress(HsmctlError):
        if kind in _FROM_AWS:
            _ = session.connection.aws.plane  # importing the AWS SDK takes time that is no waiting
        within(find, kind, clock=clock, deadline=deadline)
    before = typed[: typed.rfind(",") + 1] if kind == "contexts" else ""
    found = {before + name: says for name, says in tuple(names) if _HARMLESS.fullmatch(name)}
    return [CompletionItem(name, help=printable(brief(says))) for name, says in found.items() if name.startswith(typed)]


def _configured_contexts(session: Session) -> Names:
    return ((name, context.region or "") for name, context in read(config_path(session.environ)).items())


def _contexts(session: Session) -> Names:
    yield from _configured_contexts(session)
    if (folders(session.environ).lab_home / "context.toml").is_file():
        yield LAB, "emulated CloudHSM"


def _clusters(session: Session) -> Names:
    yield from ((cluster_id, "") for cluster_id in session.connection.context.clusters)
    for cluster in _known_clusters(session.connection):
        yield cluster.cluster_id, cluster.name
        yield cluster.name, cluster.cluster_id


def _hsms(session: Session) -> Names:
    for cluster in _known_clusters(session.connection):
        yield from ((hsm, cluster.name or cluster.cluster_id) for hsm in cluster.hsms)


def _replicas(session: Session) -> Names:
    yield from ((token.name, token.module) for token in session.connection.context.tokens)
    yield from _hsms(session)


def _keys(session: Session) -> Names:
    """The keys of the lab; elsewhere those of the last `sync check` or `key list`, because listing needs a password."""
    connection = session.connection
    if connection.context.conveniences.free_reads:
        found = [
            key.identity for key in connection.use(Keys).list(session.replicas(None), seconds=_LAB_LIMIT).inventory.keys
        ]
    else:
        tokens = " ".join(sorted({token.cluster or token.name for token in connection.context.tokens}))
        scopes = dict.fromkeys((tokens, *connection.context.clusters))
        found = [identity for scope in scopes for identity in connection.history.sighted(scope)]
        yield from stored_key_names(connection.settings)
    yield from ((text(identity.label), identity.object_class) for identity in found)


def _clients(session: Session) -> Names:
    return ((client.name, client.host) for client in session.connection.context.clients)


def _operations(session: Session) -> Names:
    found = session.connection.operations.current()
    return ((each.operation_id, each.plan.title) for each in found if each.state is OperationState.OPEN)


def _faults(session: Session) -> Names:
    return ((kind.name, kind.says) for kind in session.without_context.use(LabProgram).kinds())


def _active_faults(session: Session) -> Names:
    return ((fault.fault_id, fault.name) for fault in session.without_context.use(LabProgram).faults())


def _scenarios(session: Session) -> Names:
    return ((name, "") for name in session.without_context.use(LabProgram).scenarios())


_KINDS: Mapping[str, Callable[[Session], Names]] = {
    "context": _contexts,
    "contexts": _contexts,
    "default context": _configured_contexts,
    "cluster": _clusters,
    "hsm": _hsms,
    "replica": _replicas,
    "key": _keys,
    "client": _clients,
    "operation": _operations,
    "fault": _faults,
    "active fault": _active_faults,
    "scenario": _scenarios,
}

_FROM_AWS = frozenset({"cluster", "hsm", "replica", "key"})
"""The kinds that can need a request to AWS."""


class _Cluster(NamedTuple):
    """What is offered of a cluster."""

    cluster_id: str
    name: str
    hsms: Sequence[str]


def _known_clusters(connection: Connection) -> Sequence[_Cluster]:
    """The clusters of the context; those of AWS are kept in a file for a few minutes."""
    context = connection.context
    now = connection.clock.now()
    path = connection.settings.state_folder / "completion.json"
    place = " ".join(each or "-" for each in (context.name, context.profile, context.region, context.endpoint_url))
    kept = {} if context.conveniences.free_reads else _kept(path)
    if place in kept and now - datetime.fromisoformat(kept[place]["at"]) < _FRESH:
        return [_Cluster(*each) for each in kept[place]["clusters"]]
    found = [
        _Cluster(cluster.cluster_id, cluster.name, [hsm.hsm_id for hsm in cluster.hsms])
        for cluster in connection.account.clusters()
    ]
    if not context.conveniences.free_reads:
        kept[place] = {"at": now.isoformat(), "clusters": found}
        with suppress(OSError):
            write_private(path, json.dumps({"format": _FORMAT, "places": kept}).encode())
    return found


def _kept(path: Path) -> dict[str, Any]:
    """The content of the file; a file that cannot be read counts as empty."""
    try:
        document = json.loads(path.read_bytes())
        if document["format"] != _FORMAT:
            return {}
        return dict(document["places"])
    except (OSError, ValueError, TypeError, KeyError):
        return {}
