"""The `mtls` commands: show, register and remove trust anchors, and switch enforcement on or off."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

import click

from hsmctl.access.commands.quorum import client_option
from hsmctl.access.mtls import MutualTls
from hsmctl.access.mtls_guard import ALLOW_UNREACHABLE
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.admin_options import AdminOptions, admin_options
from hsmctl.cli.change import ChangeOptions, changes, completable, run_change
from hsmctl.cli.parameters import CLUSTER_NAME
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.host.rules.mtls import MtlsEnforcement, MtlsState
from hsmctl.host.rules.reported import connected_hsms
from hsmctl.host.rules.user import FULL, UNKNOWN, is_uneven

_allow_unreachable_option = click.option(
    ALLOW_UNREACHABLE, metavar="REASON", default="", help="Allow although a client host could no longer connect."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class AnchorRow:
    """One trust anchor."""

    reference: str
    coverage: str
    """full means: on every HSM that the client host is connected to."""
    ends: datetime | None
    """When it expires; null if its certificate cannot be read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ShowsRow:
    """Whether a client host presents a valid certificate that a trust anchor issued."""

    host: str
    shows: bool
    why: str | None
    """Why it does not."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MtlsStatus:
    """The client certificates of a cluster."""

    cluster_id: str
    host: str
    active: int
    connected: int
    anchors: tuple[AnchorRow, ...]
    hosts: tuple[ShowsRow, ...]


@verb("status", "hsmctl --lab mtls status", "hsmctl -c prod mtls status cluster-a2b3c4d5e6f -o json")
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@client_option
@time_limited()
def status(session: Session, cluster: str | None, client: str | None) -> int:
    """Show the trust anchors with coverage and expiry, and which client hosts present a certificate.

    No login is needed, so it cannot show whether mTLS is enforced. Exit 1 if an HSM lacks an anchor.
    """
    connection = session.connection
    document = _status_document(connection.use(MutualTls).state(connection.account.cluster_or_only(cluster), client))
    coverages = {row.coverage for row in document.anchors}
    code = ExitCode.UNKNOWN if UNKNOWN in coverages else ExitCode.OK
    if any(map(is_uneven, coverages)):
        code = ExitCode.NO
    return session.show(STATUS, document, region=connection.aws.plane.region, code=code)


@verb("register", "hsmctl -c prod mtls register clients-ca.pem")
@click.argument("file")
@admin_options()
@changes
@completable
def register(session: Session, file: str, reach: AdminOptions, options: ChangeOptions) -> int:
    """Register the CA of client certificates as a trust anchor on every HSM.

    Run it again to add the anchor to HSMs that lack it.
    """

    def plan() -> Plan:
        cluster, access = reach.resolve(session)
        return session.connection.use(MutualTls).plan_register(cluster, access, file)

    return run_change(session, options, plan)


@verb("deregister", "hsmctl -c prod mtls deregister 0x01 --confirm d5e6f7", rare=True)
@click.argument("reference")
@_allow_unreachable_option
@admin_options()
@changes
@completable
def deregister(
    session: Session, reference: str, allow_unreachable: str, reach: AdminOptions, options: ChangeOptions
) -> int:
    """Remove a trust anchor.

    Refused if a client host still has a certificate of it. The last anchor is refused only while mTLS is enforced.
    Restart the applications first: they keep their old certificate until then, and would lose their connections.
    """

    def plan() -> Plan:
        cluster, access = reach.resolve(session)
        deregistration = session.connection.use(MutualTls).plan_deregister(cluster, access, reference)
        return deregistration.with_waivers({ALLOW_UNREACHABLE: allow_unreachable})

    return run_change(session, options, plan)


@verb("enforce", "hsmctl -c prod mtls enforce --dry-run", "hsmctl -c prod mtls enforce --confirm d5e6f7")
@click.option(
    "--allow-sources", metavar="REASON", default="", help="Enforce although unregistered sources can reach the HSMs."
)
@_allow_unreachable_option
@admin_options()
@changes
@completable
def enforce(
    session: Session, allow_sources: str, allow_unreachable: str, reach: AdminOptions, options: ChangeOptions
) -> int:
    """Require a client certificate for every connection. Connections without one are dropped at once.

    Refused if a KMS key store uses the cluster, if an anchor is missing on an HSM or expires within 180 days, if a
    client host presents no valid certificate, if the user admin cannot act, or if unregistered sources can reach the
    HSMs.
    """

    def plan() -> Plan:
        cluster, access = reach.resolve(session)
        enforcement = session.connection.use(MutualTls).plan_enforce(cluster, access, MtlsEnforcement.CLUSTER)
        return enforcement.with_waivers({"--allow-sources": allow_sources, ALLOW_UNREACHABLE: allow_unreachable})

    return run_change(session, options, plan)


@verb("release", "hsmctl -c prod mtls release")
@admin_options()
@changes
@completable
def release(session: Session, reach: AdminOptions, options: ChangeOptions) -> int:
    """Allow connections without a client certificate again.

    To enforce mTLS later, the client host must connect with a client certificate.
    """

    def plan() -> Plan:
        cluster, access = reach.resolve(session)
        return session.connection.use(MutualTls).plan_enforce(cluster, access, MtlsEnforcement.NONE)

    return run_change(session, options, plan)


noun = Noun("mtls", "Manage mutual TLS (client certificates).", status, register, deregister, enforce, release)


def _status_document(state: MtlsState) -> MtlsStatus:
    return MtlsStatus(
        cluster_id=state.cluster_id,
        host=state.host,
        active=state.active,
        connected=state.connected,
        anchors=tuple(
            AnchorRow(reference=anchor.reference, coverage=anchor.coverage, ends=state.ends[anchor.reference])
            for anchor in state.anchors
        ),
        hosts=tuple(ShowsRow(host=host, shows=not why, why=why or None) for host, why in state.hosts.items()),
    )


def _anchor_glyph(row: AnchorRow) -> str:
    mark = {FULL: Mark.REPORTED, UNKNOWN: Mark.UNREADABLE}.get(row.coverage, Mark.BAD)
    return mark.glyph


def _expiry_cell(row: AnchorRow, now: datetime) -> str:
    if row.ends and row.ends <= now:
        return f"{instant(row.ends)} {Mark.BAD.glyph} expired"
    return instant(row.ends)


def _host_glyph(row: ShowsRow) -> str:
    mark = Mark.INFERRED if row.shows else Mark.UNPROVEN
    return mark.glyph


def _certificate_cell(row: ShowsRow) -> str:
    if row.shows:
        return "yes"
    return row.why or "no"


def _status_lines(document: MtlsStatus, page: Page) -> Iterator[str]:
    if not document.anchors:
        yield "No trust anchor is registered. To set up mTLS: " + Command(
            "mtls register", Blank("FILE"), cluster=SAME_CLUSTER
        )
    anchor_columns: tuple[Column[AnchorRow], ...] = (
        Column(title="", cell=_anchor_glyph),
        Column(title="ANCHOR", cell=lambda row: row.reference),
        Column(title="COVERAGE", cell=lambda row: row.coverage),
        Column(title="EXPIRES", cell=lambda row: _expiry_cell(row, page.now)),
    )
    host_columns: tuple[Column[ShowsRow], ...] = (
        Column(title="", cell=_host_glyph),
        Column(title="CLIENT", cell=lambda row: row.host),
        Column(title="PRESENTS CERTIFICATE", cell=_certificate_cell),
    )
    if document.anchors:
        yield from table(anchor_columns, document.anchors, wide=page.wide, width=page.width)
    yield from table(host_columns, document.hosts, wide=page.wide, width=page.width)
    yield f"Read from {document.host}, which is connected to {connected_hsms(document.connected, document.active)}"


STATUS: View[MtlsStatus] = View(
    schema="mtls.status@1",
    document=MtlsStatus,
    lines=_status_lines,
    names=lambda document: [row.reference for row in document.anchors],
    items=lambda document: document.anchors,
)
