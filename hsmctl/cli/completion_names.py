"""Finds the names of clusters, keys, contexts and other things for shell completion.

A parameter declares which kind of name it takes, and `complete_names` is called with that kind while the shell waits.
Nothing here asks for a password, changes a resource or waits for the network for longer than a second.

Names with characters that a shell would interpret are left out, because the shell inserts them into the command line
unchanged. So are names that look like options.
"""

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
from hsmctl.base.fanout import run_within
from hsmctl.base.private_files import write_private
from hsmctl.base.settings.loader import LAB, config_path, folders, read
from hsmctl.base.text_format import printable, short_label
from hsmctl.change.rules.operation import OperationState
from hsmctl.cli.session import Session
from hsmctl.key.finding.listing import Keys
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.state.io.key_names import stored_key_names
from hsmctl.token.rules.key import text

if TYPE_CHECKING:
    from hsmctl.connection import Connection

_LIMIT = 1.0
"""Seconds after which the shell gets only the names found until then."""
_LAB_LIMIT = 3.0
"""The time limit for the emulated CloudHSM, which is slow because it computes, not because of a network."""
_FRESH = timedelta(minutes=5)
"""How long the cached list of clusters is used before AWS is asked again."""
_FORMAT = 1
"""The version of the cache file's format."""
_HARMLESS = re.compile(r"[\w.@%+=:,/][\w.@%+=:,/-]*")

type Names = Iterable[tuple[str, str]]
"""Names, each with a short description."""


def complete_names(context: Context, kind: str, typed: str) -> list[CompletionItem]:
    """Return the names of a kind that begin with the typed text, as far as they are found in time.

    Args:
        kind: A key of `_KINDS`. For "contexts", the text is a list with commas, whose last item is completed.
    """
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
        run_within(find, kind, clock=clock, deadline=deadline)
    earlier_items = typed[: typed.rfind(",") + 1] if kind == "contexts" else ""
    descriptions = {
        earlier_items + name: description for name, description in tuple(names) if _HARMLESS.fullmatch(name)
    }
    return [
        CompletionItem(name, help=printable(short_label(description)))
        for name, description in descriptions.items()
        if name.startswith(typed)
    ]


def _configured_contexts(session: Session) -> Names:
    return ((name, context.region or "") for name, context in read(config_path(session.environ)).items())


def _contexts(session: Session) -> Names:
    """Yield the configured contexts, and the lab's context if it exists."""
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
    """Yield the places where keys can be read separately: the context's tokens and the HSMs."""
    yield from ((token.name, token.module) for token in session.connection.context.tokens)
    yield from _hsms(session)


def _keys(session: Session) -> Names:
    """Yield the labels of keys, each with its object class.

    The lab's keys are listed directly (`free_reads`). Elsewhere that needs a password, so the labels come from the last
    `sync check` or `key list`. The history stores those of a check by its scope: a cluster's id, or the sorted names of
    the compared tokens.
    """
    connection = session.connection
    if connection.context.conveniences.free_reads:
        listing = connection.use(Keys).list(connection.replicas.find(None), seconds=_LAB_LIMIT)
        identities = [key.identity for key in listing.inventory.keys]
    else:
        tokens = " ".join(sorted({token.cluster or token.name for token in connection.context.tokens}))
        scopes = dict.fromkeys((tokens, *connection.context.clusters))
        identities = [identity for scope in scopes for identity in connection.history.sighted(scope)]
        yield from stored_key_names(connection.settings)
    yield from ((text(identity.label), identity.object_class) for identity in identities)


def _clients(session: Session) -> Names:
    return ((client.name, client.host) for client in session.connection.context.clients)


def _operations(session: Session) -> Names:
    operations = session.connection.operations.current()
    return (
        (operation.operation_id, operation.plan.title)
        for operation in operations
        if operation.state is OperationState.OPEN
    )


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


class _ClusterNames(NamedTuple):
    """The names that can be completed for one cluster: its id, its Name tag and the ids of its HSMs."""

    cluster_id: str
    name: str
    hsms: Sequence[str]


def _known_clusters(connection: Connection) -> Sequence[_ClusterNames]:
    """Return the context's clusters. Except in the lab (`free_reads`), they are cached in a file for a few minutes.

    For each combination of context, profile, region and endpoint, the cache has `{"at": TIME, "clusters": [[ID, NAME,
    HSM_IDS], …]}`.
    """
    context = connection.context
    now = connection.clock.now()
    path = connection.settings.state_folder / "completion.json"
    cache_key = " ".join(
        setting or "-" for setting in (context.name, context.profile, context.region, context.endpoint_url)
    )
    cache = {} if context.conveniences.free_reads else _read_cache(path)
    if cache_key in cache and now - datetime.fromisoformat(cache[cache_key]["at"]) < _FRESH:
        return [_ClusterNames(*cached_cluster) for cached_cluster in cache[cache_key]["clusters"]]
    clusters = [
        _ClusterNames(cluster.cluster_id, cluster.name, [hsm.hsm_id for hsm in cluster.hsms])
        for cluster in connection.account.clusters()
    ]
    if not context.conveniences.free_reads:
        cache[cache_key] = {"at": now.isoformat(), "clusters": clusters}
        with suppress(OSError):
            write_private(path, json.dumps({"format": _FORMAT, "places": cache}).encode())
    return clusters


def _read_cache(path: Path) -> dict[str, Any]:
    """Return the entries of the cache file; a file that cannot be read counts as empty."""
    try:
        document = json.loads(path.read_bytes())
        if document["format"] != _FORMAT:
            return {}
        return dict(document["places"])
    except OSError, ValueError, TypeError, KeyError:
        return {}
