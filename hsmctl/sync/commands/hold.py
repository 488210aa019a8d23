"""Defines `sync hold set`, `sync hold list` and `sync hold release`.

The commands work on hsmctl's stored state (`session.state_connection`), on this machine or shared with a team, and
change nothing in the cluster.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime

import click

from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant
from hsmctl.change.storage import Hold, HoldsUnread
from hsmctl.cli.parameters import CLUSTER_NAME, only_cluster_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import View, list_view
from hsmctl.sync.removing.holds import ClusterHolds


@dataclass(frozen=True, slots=True, kw_only=True)
class HoldRow:
    """One hold, as the commands print it."""

    cluster: str
    reason: str
    set_at: datetime
    set_by: str
    """The user account that set it."""


@verb("set", "hsmctl sync hold set cluster-a2b3c4d5e6f --reason 'db-kek is on one HSM only'")
@click.argument("cluster", type=CLUSTER_NAME)
@click.option("--reason", required=True, help="Reason (logged).")
def put(session: Session, cluster: str, reason: str) -> int:
    """Put a cluster on hold, which blocks removing HSMs, keys or backups, scaling down and migrating.

    Use it when an HSM may hold the only copy of a key.
    """
    session.out.changed = True
    return session.show_local(SET, _row(session.state_connection.use(ClusterHolds).put(cluster, reason)))


@verb("list", "hsmctl sync hold list", "hsmctl sync hold list -o json")
@only_cluster_option
def list_holds(session: Session, only_cluster: str | None) -> int:
    """List the clusters that are on hold."""
    try:
        holds = session.state_connection.use(ClusterHolds).all()
    except HoldsUnread as error:
        # The team's holds could not be read; `known` are those in this machine's copy.
        if not error.known:
            raise
        warning = f"this machine's copy of the holds may be out of date ({error})"
        return session.show_local(LIST, _rows(error.known, only_cluster), warnings=(warning,), code=ExitCode.PARTIAL)
    return session.show_local(LIST, _rows(holds, only_cluster))


def _rows(holds: Iterable[Hold], only_cluster: str | None) -> tuple[HoldRow, ...]:
    """Return the rows of all holds, or only that of `only_cluster` if it is given."""
    return tuple(row for row in map(_row, holds) if only_cluster in (None, row.cluster))


@verb("release", "hsmctl sync hold release cluster-a2b3c4d5e6f --reason 'all keys are everywhere again'")
@click.argument("cluster", type=CLUSTER_NAME)
@click.option("--reason", metavar="TEXT", required=True, help="Reason (logged).")
def release(session: Session, cluster: str, reason: str) -> int:
    """Release the hold of a cluster."""
    session.out.changed = True
    return session.show_local(RELEASED, _row(session.state_connection.use(ClusterHolds).release(cluster, reason)))


noun = Noun("hold", "Block deletions on a cluster until the hold is released.", put, list_holds, release)


def _row(hold: Hold) -> HoldRow:
    return HoldRow(cluster=hold.cluster_id, reason=hold.reason, set_at=hold.set_at, set_by=hold.set_by)


LIST = list_view(
    "sync.hold.list@1",
    HoldRow,
    (
        Column(title="", cell=lambda _: Mark.ATTENTION.glyph),
        Column(title="CLUSTER", cell=lambda row: row.cluster),
        Column(title="SINCE", cell=lambda row: instant(row.set_at)),
        Column(title="BY", cell=lambda row: row.set_by),
        Column(title="REASON", cell=lambda row: row.reason, shrinks=True),
    ),
    lambda row: row.cluster,
    nothing="no cluster is on hold",
)
SET: View[HoldRow] = View(
    schema="sync.hold.set@1",
    document=HoldRow,
    lines=lambda row, page: [
        f"{Mark.ATTENTION.glyph} {page.clusters.short(row.cluster)} is on hold. "
        "Deletions are blocked until you release the hold:",
        "  " + Command("sync hold release", cluster=row.cluster, options={"--reason": Blank("TEXT")}),
        "next: " + Command("sync check", cluster=row.cluster),
    ],
    names=lambda row: [row.cluster],
)
RELEASED: View[HoldRow] = View(
    schema="sync.hold.release@1",
    document=HoldRow,
    lines=lambda row, page: [
        f"{Mark.REPORTED.glyph} {page.clusters.short(row.cluster)}: hold released (set by {row.set_by}: {row.reason})",
        "next: " + Command("status", cluster=row.cluster),
    ],
    names=lambda row: [row.cluster],
)

verbs = (noun,)
