"""`client`: client hosts, and the configuration of the CloudHSM client on them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import click

from hsmctl.access.client_setup import CertificatePaths, ClientSetups
from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.findings import FindingLevel
from hsmctl.base.marks import Mark
from hsmctl.base.settings_entries import ClientEntry
from hsmctl.base.settings_hints import ADD_CLIENT
from hsmctl.base.text_format import counted, shell_word
from hsmctl.cli.change import ChangeOptions, changes, run_change
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Case, Check, Level, Page, View, list_view
from hsmctl.host.rules.client_check import ClientFinding
from hsmctl.sync.commands.last_check import exchange_findings
from hsmctl.sync.rules.cluster_evidence import CoverageFinding
from hsmctl.sync.rules.known_problems import of_client

_cluster_option = click.option(
    "--cluster", type=CLUSTER_NAME, metavar="ID", help="Id or name of the cluster; needed if there are several."
)
_ca_option = click.option(
    "--ca", metavar="FILE", default="", help="Customer CA file. Default: customer_ca of the context."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientHostRow:
    """One client host of the context."""

    name: str
    host: str | None
    """The SSH host; null for this machine, and for a client that only AWS's network describes."""
    user: str | None
    source: str | None
    cli: str | None
    config_folder: str | None
    exec: str | None = None
    """The program that reaches the host instead of SSH."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FindingRow:
    """One result of a check."""

    host: str
    component: str
    what: str
    level: str
    """ok, warn, bad, or unknown if the host could not be read."""
    says: str
    fix: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientCheck:
    """A check of client hosts."""

    cluster_id: str
    hosts: int
    unreachable: int
    findings: tuple[FindingRow, ...]
    sync_check: str | None = None
    """What the last sync check of the cluster found, with its age."""


@verb("list", "hsmctl -c prod client list", "hsmctl --lab client list -o json")
def list_clients(session: Session) -> int:
    """List the client hosts of the context."""
    return session.show(LIST, tuple(map(_host, session.connection.context.clients)))


@verb(
    "check", "hsmctl --lab client check", "hsmctl -c prod client check app1 app2 --timeout 30s -o nagios", checks=True
)
@click.argument("hosts", type=Completed("client"), nargs=-1)
@_cluster_option
@timeout_option("20s")
def check(session: Session, hosts: tuple[str, ...], cluster: str | None, deadline: float) -> int:
    """Check the CloudHSM client on client hosts: its configuration, and whether cloudhsm-cli connects.

    Each component of SDK 5 has its own configuration, so each one is checked: addresses, CA, client certificate,
    availability check, retry mode, file modes. Nobody is logged in. Exit 1 if something is wrong, 6 if a host could not
    be read.

    For the network path to the HSMs use `net explain`.
    """
    connection = session.connection
    session.check_account(cluster)
    found = connection.account.only(cluster)
    rows: list[FindingRow] = []
    seen: dict[str, Sequence[CoverageFinding | str]] = {}
    names = hosts or connection.host_names(found, connection.clients.names())
    seconds = max(1.0, deadline - session.age())
    for name, outcome in connection.use(ClientSetups).check(found, names, seconds=seconds, connect=True):
        if not isinstance(outcome, Failed):
            seen |= of_client(name, outcome.value)
        rows += [_silent(name, outcome)] if isinstance(outcome, Failed) else map(_row, outcome.value)
    ordered = tuple(sorted(rows, key=lambda row: names.index(row.host)))
    document = ClientCheck(
        cluster_id=found.cluster_id,
        hosts=len(names),
        unreachable=sum(f"client {name}" not in seen for name in names),
        findings=ordered,
        sync_check=exchange_findings(session, found.cluster_id, seen),
    )
    return session.show(CHECK, document, region=found.region, code=_code(document))


@verb(
    "configure",
    "hsmctl -c prod client configure app1 --dry-run",
    "hsmctl -c prod client configure app1 --client-cert /etc/hsm/app1.crt --client-key /etc/hsm/app1.key",
)
@click.argument("host", type=Completed("client"))
@click.option("--client-cert", cls=Rare, metavar="PATH", help="Client certificate: a path on that host.")
@click.option(
    "--client-key", cls=Rare, metavar="PATH", help="Its private key, without a passphrase: a path on that host."
)
@_cluster_option
@changes
def configure(
    session: Session,
    host: str,
    client_cert: str | None,
    client_key: str | None,
    cluster: str | None,
    options: ChangeOptions,
) -> int:
    """Write the addresses of the cluster's HSMs into the client configuration of a host.

    This runs the configure tool of each installed component. --client-cert and --client-key also set the client
    certificate for mutual TLS; set it before mTLS is enforced.

    To fix everything that `client check` reports use `client fix`.
    """
    connection = session.connection
    pair = _pair(client_cert, client_key)
    return run_change(
        session,
        options,
        lambda: connection.use(ClientSetups).plan_configure(connection.account.only(cluster), host, pair),
    )


@verb("fix", "hsmctl -c prod client fix app1 --dry-run", "hsmctl -c prod client fix app1 --ca customerCA.crt")
@click.argument("host", type=Completed("client"))
@_ca_option
@_cluster_option
@changes
def fix(session: Session, host: str, ca: str, cluster: str | None, options: ChangeOptions) -> int:
    """Fix what `client check` reports on a host: addresses, CA file, retry mode, file modes.

    The availability check stays as it is, because it may be off on purpose. The clock is not changed either.
    """
    connection = session.connection
    return run_change(
        session, options, lambda: connection.use(ClientSetups).plan_fix(connection.account.only(cluster), host, ca)
    )


@verb(
    "install-ca",
    "hsmctl -c prod client install-ca app1",
    "hsmctl -c prod client install-ca app1 --ca customerCA.crt",
    rare=True,
)
@click.argument("host", type=Completed("client"))
@_ca_option
@_cluster_option
@changes
def install_ca(session: Session, host: str, ca: str, cluster: str | None, options: ChangeOptions) -> int:
    """Install the customer CA on a host, at the path that its client configuration names.

    Refused if it is not the CA of the cluster.
    """
    connection = session.connection
    return run_change(
        session,
        options,
        lambda: connection.use(ClientSetups).plan_install_ca(connection.account.only(cluster), host, ca),
    )


noun = Noun("client", "Check and configure client hosts.", list_clients, check, configure, install_ca, fix)


def _pair(certificate: str | None, key: str | None) -> CertificatePaths | None:
    """The client certificate and its key, if they were given.

    Raises:
        UsageError: only one of them was given.
    """
    if certificate and key:
        return CertificatePaths(certificate, key)
    if certificate or key:
        raise UsageError(
            "--client-cert and --client-key", "they must be given together", "give both, as paths on the host"
        )
    return None


def _host(entry: ClientEntry) -> ClientHostRow:
    return ClientHostRow(
        name=entry.name,
        host=entry.host or None,
        user=entry.user or None,
        source=entry.source or None,
        cli=entry.cli or None,
        config_folder=entry.config_folder or None,
        exec=entry.exec[0] if entry.exec else None,
    )


def _row(finding: ClientFinding) -> FindingRow:
    return FindingRow(
        host=finding.host,
        component=finding.component,
        what=finding.what,
        level=finding.level,
        says=finding.says,
        fix=finding.fix or None,
    )


def _silent(name: str, failed: Failed) -> FindingRow:
    """A host that could not be read. It never counts as correctly configured."""
    says, fix = str(failed.error), failed.error.hint or None
    return FindingRow(host=name, component="host", what="reached", level="unknown", says=says, fix=fix)


def _code(found: ClientCheck) -> ExitCode:
    if any(row.level == FindingLevel.BAD for row in found.findings):
        return ExitCode.NO
    if found.unreachable:
        return ExitCode.UNKNOWN if found.unreachable == found.hosts else ExitCode.PARTIAL
    return ExitCode.OK


def _check_lines(found: ClientCheck, page: Page) -> Iterator[str]:
    yield _says(found)
    shown = [row for row in found.findings if page.wide or row.level != FindingLevel.OK]
    columns: tuple[Column[FindingRow], ...] = (
        Column(title="", cell=lambda row: FindingLevel(row.level).mark.glyph),
        Column(title="CLIENT", cell=lambda row: row.host),
        Column(title="COMPONENT", cell=lambda row: row.component),
        Column(title="WHAT", cell=lambda row: row.what),
        Column(title="FOUND", cell=lambda row: row.says),
    )
    if shown:
        yield from table(columns, shown, wide=page.wide, width=page.width)
    yield from dict.fromkeys(f"fix: {row.fix}" for row in shown if row.fix)
    yield from dict.fromkeys(
        f"to fix all of these: hsmctl client fix {shell_word(row.host)}"
        for row in shown
        if row.fix in _covered_by_fix(row.host)
    )
    tried = {row.host for row in found.findings if row.what in ("connection", "reached")}
    if untried := dict.fromkeys(row.host for row in found.findings if row.host not in tried):
        yield f"Skipped the connection test on {', '.join(untried)} (needs cloudhsm-cli and an initialized, ACTIVE HSM)"
    if found.sync_check:
        yield found.sync_check


def _covered_by_fix(host: str) -> tuple[str, ...]:
    """The commands that `client fix` replaces."""
    return f"hsmctl client configure {shell_word(host)}", f"hsmctl client install-ca {shell_word(host)}"


def _says(found: ClientCheck) -> str:
    """The verdict in a sentence."""
    bad = sum(row.level == FindingLevel.BAD for row in found.findings)
    warn = sum(row.level == FindingLevel.WARN for row in found.findings)
    if bad or warn:
        sign = Mark.BAD if bad else Mark.ATTENTION
        return f"{sign.glyph} {counted(bad, 'error')}, {counted(warn, 'warning')} on {counted(found.hosts, 'client')}"
    if found.unreachable:
        return f"{Mark.UNREADABLE.glyph} {found.unreachable} of {counted(found.hosts, 'client')} could not be read"
    return f"{Mark.REPORTED.glyph} {counted(found.hosts, 'client')} configured for {found.cluster_id}"


def _verdict(found: ClientCheck) -> Check:
    levels = {"ok": Level.OK, "warn": Level.WARNING, "bad": Level.CRITICAL, "unknown": Level.UNKNOWN}
    cases = [
        Case(
            labels={"client": row.host, "component": row.component, "what": row.what},
            level=levels[row.level],
            says="" if row.level == FindingLevel.OK else row.says,
        )
        for row in found.findings
    ]
    order = (Level.CRITICAL, Level.UNKNOWN, Level.WARNING, Level.OK)
    worst = next((level for level in order if any(case.level is level for case in cases)), Level.UNKNOWN)
    return Check(
        level=worst,
        says=_says(found)[2:],
        figures={"hosts": found.hosts, "unreachable": found.unreachable},
        cases=cases,
    )


LIST = list_view(
    "client.list@1",
    ClientHostRow,
    (
        Column(title="CLIENT", cell=lambda row: row.name),
        Column(title="HOST", cell=lambda row: row.host or row.exec or ("this machine" if row.name == "local" else "–")),
        Column(title="USER", cell=lambda row: row.user or ""),
        Column(title="SOURCE", cell=lambda row: row.source or ""),
        Column(title="CLI", cell=lambda row: row.cli or "", wide=True),
        Column(title="CONFIGURATION", cell=lambda row: row.config_folder or "", wide=True),
    ),
    lambda row: row.name,
    nothing=f"no client hosts; {ADD_CLIENT}",
)
CHECK: View[ClientCheck] = View(
    schema="client.check@1",
    document=ClientCheck,
    lines=_check_lines,
    names=lambda found: dict.fromkeys(row.host for row in found.findings),
    items=lambda found: found.findings,
    check=_verdict,
)
