"""Caches the clusters' verdicts between runs, so that the UI has something to show before AWS answers.

There is one JSON file for each context and region in the state folder, and its content is shown with its age. A file
that cannot be read is ignored. It holds names, ids and verdicts, and nothing secret.
"""

import json
import logging
from collections.abc import Sequence
from datetime import datetime
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from hsmctl.base.marks import Mark
from hsmctl.base.private_files import write_private
from hsmctl.connection import Connection

_log = logging.getLogger(__name__)


class KnownCluster(NamedTuple):
    """The name and verdict of a cluster when the UI last ran."""

    name: str
    verdict: str
    lines: Sequence[tuple[Mark, str]]
    """A status symbol and a text for each of its worst problems, then for the HSMs of each AZ."""


class LastKnown(NamedTuple):
    """The clusters of one context and region at one time."""

    at: datetime
    clusters: Sequence[KnownCluster]


def _cache_path(connection: Connection) -> Path:
    context = connection.context
    context_digest = sha256(
        repr((context.name, context.profile, context.region, context.account_id)).encode()
    ).hexdigest()
    return connection.settings.state_folder / f"ui-last-{context_digest[:16]}.json"


def read_last_known(connection: Connection) -> LastKnown | None:
    """Read the cache of this context and region; return None if it is missing or invalid."""
    try:
        saved_at, clusters = json.loads(_cache_path(connection).read_bytes())
        known_clusters = [
            KnownCluster(str(name), str(verdict), [(Mark[mark], str(text)) for mark, text in lines])
            for name, verdict, lines in clusters
        ]
        return LastKnown(datetime.fromisoformat(saved_at).astimezone(), known_clusters)
    except OSError, ValueError, TypeError, KeyError, RecursionError:
        return None


def keep_last_known(connection: Connection, last_known: LastKnown) -> None:
    """Write the file; an error is only logged."""
    clusters = []
    for cluster in last_known.clusters:
        lines = [(mark.name, text) for mark, text in cluster.lines]
        clusters.append((cluster.name, cluster.verdict, lines))
    try:
        write_private(_cache_path(connection), json.dumps((last_known.at.isoformat(), clusters)).encode())
    except OSError as error:
        _log.warning("%s: %s", _cache_path(connection), error.strerror)
