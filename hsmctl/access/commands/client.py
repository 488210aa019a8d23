"""The `client` commands: list, check, add, remove, configure and fix client hosts."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

import click

from hsmctl.access.client_checks import ClientChecks
from hsmctl.access.client_setup import ClientSetups
from hsmctl.access.client_steps import CertificatePaths
from hsmctl.access.key_operations import KeyOperations
from hsmctl.access.key_packages import KeyPackages
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command, advice_lines
from hsmctl.base.errors import Conflict, ExitCode, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.findings import FindingLevel
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.base.settings.tokens import has_only_tokens
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.change import ChangeOptions, changes, run_change, saves_settings
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, only_cluster_option, timeout_option
from hsmctl.cli.problem_text import with_next_steps
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Case, MonitoringResult, Page, View, list_view
from hsmctl.cluster.rules.takeover import takeover_warning
from hsmctl.host.rules.client_check import ClientAspect, ClientFinding, was_library_tried
from hsmctl.sync.commands.last_check import other_findings

_cluster_option = click.option(
    "--cluster", type=CLUSTER_NAME, metavar="ID", help="Id or name of the cluster; needed if there are several."
)
_ca_option = click.option(
    "--ca", metavar="FILE", default="", help="Customer CA file. Default: customer_ca of the context."
)
_all_option = click.option(
    "--all", "all_hosts", is_flag=True, help="All client hosts, except those that serve another cluster."
)
_certificate_option = click.option(
    "--client-cert", cls=Rare, metavar="PATH", help="Client certificate: a path on that host."
)
_key_option = click.option(
    "--client-key", cls=Rare, metavar="PATH", help="Its private key, without a passphrase: a path on that host."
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
class ClientFindingRow:
    """A `ClientFinding`, or a host that could not be read; one row of `client check`."""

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
    """Empty in a context that has only tokens."""
    hosts: int
    unreachable: int
    findings: tuple[ClientFindingRow, ...]
    sync_check: str | None = None
    """What the last sync check of the cluster found, with its age."""
    key_operations: tuple[KeyOperations, ...] = ()
    """For each host that was read. Applications do not need them, so they count only in a context without AWS."""
    pending: tuple[str, ...] = ()
    """The hosts that were judged only in part, because an operation is changing the HSMs."""
    untested: tuple[ClientFindingRow, ...] = ()
    """The findings that only say what hsmctl could not test. No exit code depends on them."""


@verb("list", "hsmctl -c prod client list", "hsmctl --lab client list -o json")
@only_cluster_option
def list_clients(session: Session, only_cluster: str | None) -> int:
    """List the client hosts of the context."""
    return session.show(LIST, tuple(map(_host_row, session.connection.context_of(only_cluster).clients)))


@verb(
    "check", "hsmctl --lab client check", "hsmctl -c prod client check app1 app2 --timeout 30s -o nagios", checks=True
)
@click.argument("hosts", type=Completed("client"), nargs=-1)
@_cluster_option
@timeout_option()
def check(session: Session, hosts: tuple[str, ...], cluster: str | None) -> int:
    """Check the CloudHSM client on client hosts: its configuration, and whether its programs connect.

    Each component of SDK 5 has its own configuration, so each one is checked: addresses, CA, client certificate
    and key, availability check, retry mode, file modes. Then cloudhsm-cli and the PKCS#11 library are started; nobody
    is logged in. Exit 1 if something is wrong, 6 if a host could not be read or there is none. It also says
    whether hsmctl's key operations are possible on each host.

    For the network path to the HSMs use `net explain`.
    """
    connection = session.connection
    if has_only_tokens(connection.context) and not cluster:
        return _check_token_hosts(session, hosts or _key_hosts(session, None), seconds_left())
    session.check_account(cluster)
    target = _select_cluster(session, cluster)
    rows: list[ClientFindingRow] = []
    checked_hosts: set[str] = set()
    findings: list[ClientFinding] = []
    names = hosts or connection.host_names(target, connection.clients.names())
    seconds = max(1.0, seconds_left())
    for name, outcome in connection.use(ClientChecks).check(target, names, seconds=seconds, connect=True):
        if isinstance(outcome, Failed):
            rows.append(_unreadable_row(name, outcome))
        else:
            checked_hosts.add(name)
            rows += map(_finding_row, outcome.value)
            findings += outcome.value
    findings.sort(key=lambda finding: names.index(finding.host))
    starts = tuple(filter(was_library_tried, findings))
    sorted_rows = tuple(sorted(rows, key=lambda row: names.index(row.host)))
    read_hosts = [name for name in names if name in checked_hosts]
    document = ClientCheck(
        cluster_id=target.cluster_id,
        hosts=len(names),
        unreachable=len(names) - len(read_hosts),
        findings=sorted_rows,
        pending=tuple(dict.fromkeys(finding.host for finding in findings if finding.is_pending)),
        untested=tuple(_finding_row(finding) for finding in findings if finding.is_untested),
        sync_check=other_findings(session, target, shown_findings=findings),
        key_operations=connection.use(KeyPackages).check(
            read_hosts, max(1.0, seconds_left()), target.cluster_id, starts
        ),
    )
    return session.show(CHECK, document, region=target.region, code=_exit_code(document))


@verb(
    "add",
    "hsmctl -c prod client add app2 --dry-run",
    "hsmctl -c prod client add app2 --cluster orders --admit 192.168.4.0/24",
)
@click.argument("host", type=Completed("client"))
@click.option(
    "--admit",
    "peers",
    metavar="GROUP|PREFIX",
    multiple=True,
    help="Security group or prefix to allow; can be repeated. Default: the narrowest rule for the host.",
)
@_ca_option
@_certificate_option
@_key_option
@_cluster_option
@changes
@saves_settings
def add(
    session: Session,
    *,
    host: str,
    peers: tuple[str, ...],
    ca: str,
    client_cert: str | None,
    client_key: str | None,
    cluster: str | None,
    options: ChangeOptions,
) -> int:
    """Make a host of the context a client of the cluster, and test that it connects.

    This allows it in the cluster's security group, installs the customer CA and writes the addresses of the HSMs, if
    that is still needed. Routes and network ACLs are not changed; if they are in the way, the fix is shown.
    """
    from hsmctl.access.client_admission import ClientAdmissions  # loads the network rules

    connection = session.connection
    pair = _certificate_paths(client_cert, client_key)
    admissions = connection.use(ClientAdmissions)
    return run_change(
        session, options, lambda: admissions.plan_add(_select_cluster(session, cluster), host, peers, ca, pair)
    )


@verb("remove", "hsmctl -c prod client remove app2 --dry-run", "hsmctl -c prod client remove app2 --cluster orders")
@click.argument("host", type=Completed("client"))
@_cluster_option
@changes
def remove(session: Session, host: str, cluster: str | None, options: ChangeOptions) -> int:
    """Take back the rule that allows a host in the cluster's security group.

    Only a rule that hsmctl added and that no other client of the context needs is taken back. The host is not
    contacted, so this also works after it was terminated.
    """
    from hsmctl.access.client_admission import ClientAdmissions  # loads the network rules

    connection = session.connection
    admissions = connection.use(ClientAdmissions)
    return run_change(session, options, lambda: admissions.plan_remove(_select_cluster(session, cluster), host))


@verb(
    "configure",
    "hsmctl -c prod client configure app1 app2 --dry-run",
    "hsmctl -c prod client configure --all",
    "hsmctl -c prod client configure app1 --client-cert /etc/hsm/app1.crt --client-key /etc/hsm/app1.key",
)
@click.argument("host", type=Completed("client"), nargs=-1)
@_all_option
@_certificate_option
@_key_option
@_cluster_option
@changes
def configure(
    session: Session,
    *,
    host: tuple[str, ...],
    all_hosts: bool,
    client_cert: str | None,
    client_key: str | None,
    cluster: str | None,
    options: ChangeOptions,
) -> int:
    """Write the addresses of the cluster's HSMs into the client configuration of hosts.

    This runs the configure tool of each installed component. --client-cert and --client-key also set the client
    certificate for mutual TLS; set it before mTLS is enforced.

    To fix everything that `client check` reports use `client fix`.
    """
    pair = _certificate_paths(client_cert, client_key)
    _check_selection("configure", host, all_hosts=all_hosts)
    # A host is moved from another cluster to this one only if the operator has named both.
    names_host_and_cluster = bool(host and cluster)
    plan_one = partial(
        session.connection.use(ClientSetups).plan_configure, pair=pair, may_switch=names_host_and_cluster
    )
    return run_change(session, options, lambda: _plan_for_hosts(session, cluster, host, "configure", plan_one))


@verb("fix", "hsmctl -c prod client fix app1 app2 --dry-run", "hsmctl -c prod client fix --all --ca customerCA.crt")
@click.argument("host", type=Completed("client"), nargs=-1)
@_all_option
@_ca_option
@click.option("--packages-only", is_flag=True, help="Only install the Python packages for key operations.")
@click.option("--wheels", metavar="FOLDER", default="", help="Folder with their wheels. Default: download with pip.")
@_cluster_option
@changes
def fix(
    session: Session,
    *,
    host: tuple[str, ...],
    all_hosts: bool,
    ca: str,
    packages_only: bool,
    wheels: str,
    cluster: str | None,
    options: ChangeOptions,
) -> int:
    """Fix what `client check` reports on hosts: addresses, CA file, retry mode, file modes, missing packages.

    The packages for key operations are fetched on this machine and unpacked in the login's home folder; the host needs
    no root, pip or package index.

    The availability check stays as it is, because it may be off on purpose. The clock is not changed either.
    """
    _check_selection("fix", host, all_hosts=all_hosts)
    if packages_only or (has_only_tokens(session.connection.context) and not cluster):
        packages = session.connection.use(KeyPackages)
        return run_change(session, options, lambda: packages.plan(host or _key_hosts(session, cluster), wheels))
    plan_one = partial(session.connection.use(ClientSetups).plan_fix, ca=ca, wheels=wheels)
    return run_change(session, options, lambda: _plan_for_hosts(session, cluster, host, "fix", plan_one))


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
        lambda: connection.use(ClientSetups).plan_install_ca(_select_cluster(session, cluster), host, ca),
    )


noun = Noun("client", "Check and configure client hosts.", list_clients, check, add, remove, configure, install_ca, fix)


def _select_cluster(session: Session, name: str | None) -> Cluster:
    """Return the named cluster, or the only one, and arrange a warning if it is not activated yet.

    Hosts are often set up between initialization and activation, when anyone could take the cluster over.
    """
    cluster = session.connection.account.cluster_or_only(name)
    session.out.risk = takeover_warning(cluster)
    return cluster


def _key_hosts(session: Session, cluster: str | None) -> tuple[str, ...]:
    """Return the client hosts of the cluster, or without one those of the context."""
    connection = session.connection
    target = _select_cluster(session, cluster) if cluster else None
    return connection.host_names(target, connection.clients.names())


def _check_token_hosts(session: Session, hosts: Sequence[str], seconds: float) -> int:
    """Run `client check` in a context without AWS, whose hosts serve only for key operations."""
    if not hosts:
        raise Conflict("no client host", "the context has none", ADD_CLIENT)
    results = session.connection.use(KeyPackages).check(hosts, seconds)
    document = ClientCheck(
        cluster_id="",
        hosts=len(hosts),
        unreachable=sum(result.possible is None for result in results),
        findings=tuple(map(_key_operations_row, results)),
        key_operations=results,
    )
    return session.show(CHECK, document, code=_exit_code(document))


def _key_operations_row(result: KeyOperations) -> ClientFindingRow:
    level = {True: FindingLevel.OK, False: FindingLevel.BAD, None: FindingLevel.UNKNOWN}[result.possible]
    return ClientFindingRow(
        host=result.host,
        component="host",
        what=ClientAspect.KEY_OPERATIONS,
        level=level,
        says=result.says,
        fix=result.fix,
    )


def _check_selection(verb_name: str, hosts: Sequence[str], *, all_hosts: bool) -> None:
    """Raise UsageError unless either host names or `--all` were given, but not both."""
    if bool(hosts) == all_hosts:
        raise UsageError(f"client {verb_name}", "give either host names or --all", Command("client list", cluster=None))


def _plan_for_hosts(
    session: Session,
    cluster: str | None,
    hosts: Sequence[str],
    verb_name: str,
    plan_one: Callable[[Cluster, str], Plan],
) -> Plan:
    """Plan for one host, for several, or without names for all.

    The cluster may be typed after a single host, as in `client fix app1 orders`. So without --cluster, the second of
    two names is taken as the cluster if it is no known host and does name a cluster.

    For all hosts, `configure` leaves out those that reach the HSMs through a tunnel (`keeps_tunnels`), because the
    HSMs' own addresses would replace the tunnel's.
    """
    known_hosts = {client.name for client in session.connection.context.clients}
    if cluster is None and not known_hosts.issuperset(hosts[1:]):
        cluster = session.trailing_cluster(hosts)
        if cluster:
            hosts = hosts[:1]
    target = _select_cluster(session, cluster)
    if len(hosts) == 1:
        return plan_one(target, hosts[0])
    title = f"{verb_name} the CloudHSM client of {list_names(hosts) or 'all hosts'} for {target.cluster_id}"
    setups = session.connection.use(ClientSetups)
    return setups.plan_several(target, hosts, title, partial(plan_one, target), keeps_tunnels=verb_name == "configure")


def _certificate_paths(certificate: str | None, key: str | None) -> CertificatePaths | None:
    """Return the client certificate and its key, if they were given.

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


def _host_row(entry: ClientEntry) -> ClientHostRow:
    exec_program = entry.exec[0] if entry.exec else None
    return ClientHostRow(
        name=entry.name,
        host=entry.host or None,
        user=entry.user or None,
        source=entry.source or None,
        cli=entry.cli or None,
        config_folder=entry.config_folder or None,
        exec=exec_program,
    )


def _finding_row(finding: ClientFinding) -> ClientFindingRow:
    return ClientFindingRow(
        host=finding.host,
        component=finding.component,
        what=finding.what.value,
        level=FindingLevel.BAD if finding.misses_working_hsm else finding.level,
        says=finding.says,
        fix=finding.fix or None,
    )


def _unreadable_row(name: str, failed: Failed) -> ClientFindingRow:
    """Return the row of a host that could not be read. It never counts as correctly configured."""
    says = str(failed.error)
    fix = failed.error.hint or None
    return ClientFindingRow(host=name, component="host", what=ClientAspect.REACHED, level="unknown", says=says, fix=fix)


def _exit_code(document: ClientCheck) -> ExitCode:
    """Return NO for any error; else UNKNOWN if no host could be read, PARTIAL if only some could or there is none."""
    if any(row.level == FindingLevel.BAD for row in document.findings):
        return ExitCode.NO
    if not document.unreachable:
        return ExitCode.OK if document.hosts else ExitCode.PARTIAL
    if document.unreachable == document.hosts:
        return ExitCode.UNKNOWN
    return ExitCode.PARTIAL


def _check_lines(document: ClientCheck, page: Page) -> Iterator[str]:
    """Yield the text of `client check`: the verdict, the findings with their fixes, and closing notes."""
    yield _summary_line(document)
    if not document.hosts:
        yield from advice_lines("  next: ", ADD_CLIENT)
    rows = [row for row in document.findings if page.wide or row.level != FindingLevel.OK]
    columns: tuple[Column[ClientFindingRow], ...] = (
        Column(title="", cell=lambda row: FindingLevel(row.level).mark.glyph),
        Column(title="CLIENT", cell=lambda row: row.host),
        Column(title="COMPONENT", cell=lambda row: row.component),
        Column(title="WHAT", cell=lambda row: row.what),
        Column(title="FOUND", cell=lambda row: row.says),
    )
    if not page.wide:
        rows = _merge_components(rows)
    steps = [row.fix for row in rows]
    fixable_hosts = [row.host for row in rows if _is_covered_by_fix(row.fix)]
    has_common_step = len(fixable_hosts) > 1 or (page.wide and bool(fixable_hosts))
    if has_common_step and not page.wide:
        steps = [None if _is_covered_by_fix(step) else step for step in steps]
    yield from with_next_steps(table(columns, rows, wide=page.wide, width=page.width), steps)
    if has_common_step:
        label = "to fix all of these: " if page.wide else "next: "
        yield label + Command("client fix", *dict.fromkeys(fixable_hosts), cluster=document.cluster_id)
    if not document.cluster_id:
        return
    read_hosts = dict.fromkeys(row.host for row in document.findings if row.what != ClientAspect.REACHED)
    if document.unreachable and read_hosts:
        check_others = Command("client check", *read_hosts, cluster=document.cluster_id)
        yield "to leave out hosts that are stopped on purpose: " + check_others
    # No note is due for a host that was tested, could not be read, or is configured for another cluster.
    tested_hosts = {
        row.host
        for row in document.findings
        if row.what in (ClientAspect.CONNECTION, ClientAspect.REACHED, ClientAspect.OTHER_CLUSTER)
    }
    untested_hosts = dict.fromkeys(row.host for row in document.findings if row.host not in tested_hosts)
    if untested_hosts:
        names = ", ".join(untested_hosts)
        yield f"Skipped the connection test on {names} (needs cloudhsm-cli and an initialized, ACTIVE HSM)"
    if document.pending:
        yield f"Checked {list_names(document.pending)} only in part, because an operation is changing the HSMs"
    failing_hosts = {row.host for row in document.findings if row.level == FindingLevel.BAD}
    if not page.wide:
        yield from _untested_lines([row for row in document.untested if row.host not in failing_hosts])
    doubtful_hosts = failing_hosts.union(document.pending)
    key_operations = [result for result in document.key_operations if result.host not in doubtful_hosts]
    if failing_hosts and not page.wide:
        key_operations = [result for result in key_operations if not result.possible]
    yield from _key_operations_lines(key_operations)
    if document.sync_check:
        yield document.sync_check


def _untested_lines(rows: Sequence[ClientFindingRow]) -> Iterator[str]:
    """Yield one note for the hosts on which the same thing could not be tested."""
    for says in dict.fromkeys(row.says for row in rows):
        yield f"On {list_names(list(dict.fromkeys(row.host for row in rows if row.says == says)))}, {says}"


def _key_operations_lines(results: Sequence[KeyOperations]) -> Iterator[str]:
    if ready_hosts := [result.host for result in results if result.possible]:
        yield f"Key operations are possible on {list_names(ready_hosts)}"
    for result in results:
        if result.possible is None:
            yield f"Could not tell whether key operations are possible on {result.host}: {result.says}"
        elif not result.possible:
            yield f"Key operations are not possible on {result.host}: {result.says}"
        if result.fix:
            yield from advice_lines("   next: ", result.fix)


def _is_covered_by_fix(fix: str | None) -> bool:
    """Return whether `client fix` does what this fix does.

    `client fix` includes `client configure` and `client install-ca`, but not with further options.
    """
    return isinstance(fix, Command) and fix.verb in ("client configure", "client install-ca") and not fix.options


def _merge_components(rows: Sequence[ClientFindingRow]) -> list[ClientFindingRow]:
    """Return one row for what is wrong with several components of a host in the same way."""
    components_by_cause: dict[ClientFindingRow, list[str]] = {}
    for row in rows:
        components_by_cause.setdefault(replace(row, component=""), []).append(row.component)
    return [replace(cause, component=", ".join(components)) for cause, components in components_by_cause.items()]


def _summary_line(document: ClientCheck) -> str:
    """Return the verdict in a sentence."""
    errors = sum(row.level == FindingLevel.BAD for row in document.findings)
    warnings = sum(row.level == FindingLevel.WARN for row in document.findings)
    clients = pluralize(document.hosts, "client")
    if errors or warnings:
        mark = Mark.BAD if errors else Mark.ATTENTION
        return f"{mark.glyph} {pluralize(errors, 'error')}, {pluralize(warnings, 'warning')} on {clients}"
    if not document.hosts:
        return f"{Mark.UNREADABLE.glyph} Not checked: {document.cluster_id} has no client host in this context"
    if document.unreachable:
        return f"{Mark.UNREADABLE.glyph} {document.unreachable} of {clients} could not be read"
    if not document.cluster_id:
        return f"{Mark.REPORTED.glyph} {clients} ready for key operations"
    return f"{Mark.REPORTED.glyph} {clients} configured for {document.cluster_id}"


def _monitoring_case(row: ClientFindingRow) -> Case:
    says = "" if row.level == FindingLevel.OK else row.says
    labels = {"client": row.host, "component": row.component, "what": row.what}
    return Case(labels=labels, level=FindingLevel(row.level).level, says=says)


def _monitoring_result(document: ClientCheck) -> MonitoringResult:
    """Summarize the findings for monitoring output, such as `-o nagios`."""
    cases = [_monitoring_case(row) for row in document.findings]
    order = (NagiosState.CRITICAL, NagiosState.UNKNOWN, NagiosState.WARNING, NagiosState.OK)
    worst = next((level for level in order if any(case.level is level for case in cases)), NagiosState.UNKNOWN)
    return MonitoringResult(
        level=worst,
        says=_summary_line(document)[2:],  # without its sign
        figures={"hosts": document.hosts, "unreachable": document.unreachable},
        cases=cases,
    )


def _host_cell(row: ClientHostRow) -> str:
    if row.host:
        return row.host
    if row.exec:
        return row.exec
    if row.name == "local":
        return "this machine"
    return "–"


def _host_names(document: ClientCheck) -> list[str]:
    return list(dict.fromkeys(row.host for row in document.findings))


LIST = list_view(
    "client.list@1",
    ClientHostRow,
    (
        Column(title="CLIENT", cell=lambda row: row.name),
        Column(title="HOST", cell=_host_cell),
        Column(title="USER", cell=lambda row: row.user or ""),
        Column(title="SOURCE", cell=lambda row: row.source or ""),
        Column(title="CLI", cell=lambda row: row.cli or "", wide=True),
        Column(title="CONFIGURATION", cell=lambda row: row.config_folder or "", wide=True),
    ),
    lambda row: row.name,
    nothing="no client hosts; " + ADD_CLIENT,
)
CHECK: View[ClientCheck] = View(
    schema="client.check@1",
    document=ClientCheck,
    lines=_check_lines,
    names=_host_names,
    items=lambda document: document.findings,
    check=_monitoring_result,
)
