"""`cluster init`: initialize a new cluster, either with all steps at once or with one command for each.

The steps are `csr` (save the first HSM's certificate signing request), `verify` (check that the hardware is genuine),
`sign` (sign the CSR with the customer CA) and `submit` (send the certificate to AWS).

The steps other than `run` and `submit` have no plan. They call `begin_change`, which refuses them if the context or the
account allows no changes.
"""

import functools
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path

import click

from hsmctl.aws.cluster import Cluster, is_id
from hsmctl.base.command import SAME_CLUSTER, Command, advice_lines
from hsmctl.base.errors import ExitCode, NotFound, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.output_files import write_output
from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import instant
from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.uses import absolute
from hsmctl.cli.change import ChangeOptions, begin_change, changes, may_break, run_change, saves_settings
from hsmctl.cli.key_tokens import token_or_cluster
from hsmctl.cli.parameters import CLUSTER_NAME, OutputPath, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.table import details
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import MonitoringResult, Page, View
from hsmctl.cluster.output_kinds import CSR_FILE, NEW_CA_KEY
from hsmctl.cluster.rules.initialization import (
    CaChoice,
    CaKind,
    HardwareCheck,
    InitializationStatus,
    InitializationStep,
)
from hsmctl.cluster.rules.takeover import takeover_warning
from hsmctl.initialization.initialization import Initializations
from hsmctl.initialization.new_cluster_settings import NewClusterSettings
from hsmctl.initialization.rules.options import ALLOW_UNREACHABLE
from hsmctl.state.rules.initialization import HardwareStatement, Initialization
from hsmctl.token.rules.key_name import KeyName

FILE = click.Path(path_type=Path, dir_okay=False)


def authority_options(function: Callable[..., int], *, partly: bool = False) -> Callable[..., int]:
    """Add the options that choose the CA; the command gets the choice as `authority`.

    With `partly` no CA need be chosen, and an offline CA need not have signed yet.
    """

    @functools.wraps(function)
    def call(session: Session, *values: object, **others: object) -> int:
        option_values = {name: others.pop(name) for name in _CA_OPTION_NAMES}
        return function(session, *values, authority=_parse_ca_options(session, option_values, partly=partly), **others)

    key_out_type: click.Path = OutputPath(NEW_CA_KEY, dir_okay=False)
    if partly:  # the plan checks it, because the same command is run again after it has written the key
        key_out_type = click.Path(path_type=Path, dir_okay=False, readable=False)
    key_out_option = click.option(
        "--ca-key-out",
        type=key_out_type,
        help="Create a new CA: write its key to this file and its certificate to FILE.crt.",
    )
    for option in reversed((*_EXISTING_CA_OPTIONS, key_out_option, *_OTHER_CA_OPTIONS)):
        option(call)
    return call


unreachable_option = click.option(
    ALLOW_UNREACHABLE,
    metavar="REASON",
    default="",
    help="Allow although the client host that is to activate the cluster cannot reach the HSM yet.",
)
_EXISTING_CA_OPTIONS = (
    click.option(
        "--ca-key",
        metavar="KEY",
        help="Encrypted private key of your CA (PEM file), or the name of the key on --ca-token.",
    ),
    click.option("--ca-cert", type=FILE, help="Certificate of your CA, or its chain up to the root (PEM)."),
    click.option(
        "--ca-token",
        cls=Rare,
        metavar="NAME",
        help="Cluster or token that holds the CA's key. Without --ca-cert, also its certificate.",
    ),
)
_OTHER_CA_OPTIONS = (
    click.option(
        "--ca-name", cls=Rare, metavar="NAME", default="CloudHSM customer CA", help="Common name of the new CA."
    ),
    click.option(
        "--ca-passphrase-file",
        cls=Rare,
        type=FILE,
        help="File with the passphrase of the CA's key; only its owner may read it.",
    ),
    click.option(
        "--accept-software-ca",
        cls=Rare,
        metavar="REASON",
        default="",
        help="Allow a CA key in a file in a protected context.",
    ),
    click.option("--signed-cert", type=FILE, help="Certificate signed by your offline CA (PEM)."),
    click.option("--trust-anchor", type=FILE, help="Certificate of the offline CA, or its chain up to the root (PEM)."),
)
_CA_OPTION_NAMES = (
    "ca_key",
    "ca_cert",
    "ca_token",
    "ca_key_out",
    "ca_name",
    "ca_passphrase_file",
    "accept_software_ca",
    "signed_cert",
    "trust_anchor",
)


def _parse_ca_options(session: Session, option_values: Mapping[str, object], *, partly: bool) -> CaChoice:
    """Return the selected CA; the lab's default is its own. With `partly`, none need be selected.

    Raises UsageError if the options do not fit together.
    """
    options = {name: _stored_text(value) for name, value in option_values.items() if value}
    software = CaChoice(
        accepted=options.get("accept_software_ca", ""), passphrase_file=options.get("ca_passphrase_file", "")
    )
    ca_sources = [name for name in ("ca_key", "ca_key_out", "signed_cert") if name in options]
    if len(ca_sources) > 1:
        flags = " and ".join(f"--{name.replace('_', '-')}" for name in ca_sources)
        raise UsageError("cannot choose a CA", f"{flags} are mutually exclusive", "use one of them")
    if "ca_token" in options:
        return _parse_token_ca_options(session, options)
    if "ca_key" in options and "ca_cert" in options:
        return replace(software, ca=CaKind.FILE, key=absolute(options["ca_key"]), certificate=options["ca_cert"])
    if "ca_key_out" in options:
        key = options["ca_key_out"]
        return replace(software, ca=CaKind.NEW, key=key, certificate=f"{key}.crt", name=options["ca_name"])
    if "signed_cert" in options and "trust_anchor" in options:
        return CaChoice(ca=CaKind.OFFLINE, signed=options["signed_cert"], anchor=options["trust_anchor"])
    if partly and not ca_sources and "trust_anchor" in options:
        return CaChoice(ca=CaKind.OFFLINE, anchor=options["trust_anchor"])
    if not ca_sources and session.connection.context.conveniences.own_secrets:
        return CaChoice(ca=CaKind.CONTEXT)
    if partly and not ca_sources:
        return CaChoice()
    raise UsageError(
        "no CA given", "a CA is needed to sign the CSR", "--ca-key FILE --ca-cert FILE, or --ca-token NAME --ca-key KEY"
    )


def _stored_text(option_value: object) -> str:
    if isinstance(option_value, Path):
        return absolute(option_value)
    return str(option_value)


def _parse_token_ca_options(session: Session, options: Mapping[str, str]) -> CaChoice:
    """Return a CA whose key is on a PKCS#11 token or in another cluster.

    `KeyName.parse` and `replicas.token` are called only for their errors, so that a wrong name is refused before
    anything is done.
    """
    if "ca_key" not in options or "ca_key_out" in options or "signed_cert" in options:
        raise UsageError(
            "no CA key given",
            f"--ca-token {options['ca_token']} needs --ca-key",
            Command("key list", cluster=SAME_CLUSTER),
        )
    if "ca_passphrase_file" in options:
        why = "the PIN comes from the token's entry in the context"
        raise UsageError("--ca-passphrase-file", why, Command("config show", cluster=None))
    KeyName.parse(options["ca_key"])
    token_names = [entry.name for entry in session.connection.context.tokens]
    token = token_or_cluster(session, options["ca_token"])
    if is_id(token):
        session.connection.replicas.token(token)
    elif token not in token_names:
        why = f"tokens of the context: {', '.join(token_names) or 'none'}; the name of a cluster works too"
        raise NotFound(f"no token {options['ca_token']}", why, Command("config show", cluster=None))
    return CaChoice(ca=CaKind.TOKEN, token=token, key=options["ca_key"], certificate=options.get("ca_cert", ""))


@dataclass(frozen=True, slots=True, kw_only=True)
class InitializationRow:
    """The progress of a cluster's initialization."""

    cluster_id: str
    state: str
    stage: str
    next: str
    """The next command, or what to wait for."""
    critical: str | None
    """Why the cluster is at risk if it is left in this state; null if it is not."""
    identity: str | None
    """verified, UNVERIFIED, or null if the hardware was not checked yet."""
    unverified_reason: str | None
    statements: tuple[HardwareStatement, ...]
    """What was verified, one sentence each."""
    csr_sha256: str | None
    signed_sha256: str | None
    anchor_sha256: str | None
    signed_by: str | None
    submitted_at: datetime | None
    transcript: tuple[str, ...]
    """The lines of the log of all initialization steps so far."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CsrRow:
    """The certificate signing request of a cluster."""

    cluster_id: str
    csr: str
    csr_sha256: str
    """The SHA-256 of the CSR in DER form, for comparing it out of band."""


def identity_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options that say how the hardware is verified; the command gets them as `identity`."""

    @functools.wraps(function)
    def call(
        *values: object, aws_root: Path | None, manufacturer_root: Path | None, skip_identity: str, **others: object
    ) -> int:
        if (aws_root is None) != (manufacturer_root is None):
            raise UsageError("root certificates", "only one was given", "give both --aws-root and --manufacturer-root")
        identity = HardwareCheck(skip=skip_identity)
        if aws_root and manufacturer_root and not skip_identity:
            identity = HardwareCheck(aws_root=absolute(aws_root), manufacturer_root=absolute(manufacturer_root))
        return function(*values, identity=identity, **others)

    for option in (
        click.option(
            "--skip-identity",
            cls=Rare,
            metavar="REASON",
            default="",
            help="Skip the hardware check. The cluster stays marked UNVERIFIED.",
        ),
        click.option(
            "--manufacturer-root",
            type=FILE,
            help="File with the manufacturer's root certificates, or their zip archive.",
        ),
        click.option("--aws-root", type=FILE, help="File with AWS's root certificate, obtained out of band."),
    ):
        option(call)
    return call


@verb(
    "run",
    "hsmctl cluster init --aws-root aws.pem --manufacturer-root marvell.pem --ca-key ca.key --ca-cert ca.crt",
    "hsmctl cluster init --ca-token vault --ca-key customer-ca --ca-cert ca.crt --dry-run",
    "hsmctl cluster init run --ca-key-out /media/ca/ca.key",
    "hsmctl --lab cluster init run cluster-a2b3c4d5e6f --dry-run",
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@identity_options
@authority_options
@unreachable_option
@changes
@may_break
@saves_settings
def run(
    session: Session,
    cluster: str | None,
    identity: HardwareCheck,
    authority: CaChoice,
    allow_unreachable: str,
    options: ChangeOptions,
) -> int:
    """Run all steps of the initialization. Adds an HSM, verifies its hardware, signs its CSR and submits it to AWS."""

    def make_plan() -> Plan:
        connection = session.connection
        selected = _select_cluster(session, cluster)
        plan = connection.use(Initializations).plan(selected, authority, identity, allow_unreachable)
        return replace(
            plan, settings=connection.use(NewClusterSettings).missing_settings(selected, authority=authority)
        )

    return run_change(session, options, make_plan)


@verb("csr", "hsmctl cluster init csr", "hsmctl cluster init csr --out request.pem")
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--out", type=OutputPath(CSR_FILE, dir_okay=False), help="Write the CSR to this file, for an offline CA.")
@click.option("--restart", cls=Rare, is_flag=True, help="Start again with the current CSR; verify and sign again.")
@click.option("--break-glass", metavar="REASON", default="", help="Reason for changing a protected context (logged).")
def csr(session: Session, cluster: str | None, out: Path | None, break_glass: str, *, restart: bool) -> int:
    """Save the CSR and certificates of the first HSM, and show the CSR."""
    begin_change(session, ChangeOptions(break_glass=break_glass))
    selected = _select_cluster(session, cluster)
    initialization = session.connection.use(Initializations).fetch(selected, restart=restart)
    text = selected.certificates.csr or ""
    if out is not None:
        write_output(out, CSR_FILE, text.encode())
    row = CsrRow(cluster_id=selected.cluster_id, csr=text, csr_sha256=initialization.csr_sha256)
    session.out.changed = True
    return session.show(CSR, row, region=selected.region)


@verb(
    "verify",
    "hsmctl cluster init verify --aws-root AWS_CloudHSM_Root-G1.crt --manufacturer-root liquidsecurity2.crt",
    'hsmctl cluster init verify --skip-identity "roots not at hand, test cluster"',
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@identity_options
@click.option("--break-glass", metavar="REASON", default="", help="Reason for changing a protected context (logged).")
def verify(session: Session, cluster: str | None, identity: HardwareCheck, break_glass: str) -> int:
    """Verify that the first HSM is genuine hardware. Possible only before `submit`."""
    begin_change(session, ChangeOptions(break_glass=break_glass))
    selected = _select_cluster(session, cluster)
    session.connection.use(Initializations).verify(selected, identity)
    session.out.changed = True
    return _show_status(session, selected)


@verb(
    "sign",
    "hsmctl cluster init sign --ca-key ca.key --ca-cert ca.crt",
    "hsmctl cluster init sign --ca-token vault --ca-key pkcs11:object=customer-ca",
    "hsmctl cluster init sign --signed-cert signed.pem --trust-anchor root.pem",
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@authority_options
@click.option("--break-glass", metavar="REASON", default="", help="Reason for changing a protected context (logged).")
def sign(session: Session, cluster: str | None, authority: CaChoice, break_glass: str) -> int:
    """Sign the CSR with your CA. An offline CA's certificate is given with --signed-cert."""
    begin_change(session, ChangeOptions(break_glass=break_glass))
    selected = _select_cluster(session, cluster)
    session.connection.use(Initializations).sign(selected, authority)
    settings = session.connection.use(NewClusterSettings).missing_settings(selected, authority=authority)
    session.out.changed = True
    return _show_status(session, selected, (settings.advice,) if settings else ())


@verb("submit", "hsmctl cluster init submit --confirm 3d4e5f", "hsmctl cluster init submit --dry-run")
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@unreachable_option
@changes
@may_break
def submit(session: Session, cluster: str | None, allow_unreachable: str, options: ChangeOptions) -> int:
    """Send the signed certificate and the trust anchor to AWS. Neither can be changed later."""
    return run_change(
        session,
        options,
        lambda: session.connection.use(Initializations).plan_submit(
            _select_cluster(session, cluster), allow_unreachable
        ),
    )


@verb("status", "hsmctl cluster init status", "hsmctl cluster init status -o nagios", checks=True)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
def status(session: Session, cluster: str | None) -> int:
    """Show the next step of the initialization. Exit 1 if the cluster is at risk."""
    return _show_status(session, _select_cluster(session, cluster))


class _Init(Noun):
    """`cluster init` without a verb means `cluster init run`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert `run` if no verb is given."""
        if not args or args[0] not in (*self.list_commands(ctx), "-h", "--help"):
            args = ["run", *args]
        return super().parse_args(ctx, args)


noun = _Init(
    "init", "Initialize a new cluster; without a verb it runs all steps.", run, csr, verify, sign, submit, status
)
verbs = (noun,)


def _select_cluster(session: Session, cluster: str | None) -> Cluster:
    """Return the named cluster, or the only one, and tell the output whether it is at risk.

    A cluster is at risk between its initialization and its activation, when anyone who reaches its HSM can take it
    over.
    """
    selected = session.connection.account.cluster_or_only(cluster)
    session.out.risk = takeover_warning(selected)
    return selected


def _show_status(session: Session, cluster: Cluster, warnings: tuple[str, ...] = ()) -> int:
    """Show how far the initialization is; exit 1 if the cluster is at risk."""
    service = session.connection.use(Initializations)
    progress = service.get_status(cluster)
    initialization = service.connection.initializations.load(cluster.cluster_id)
    row = _initialization_row(
        cluster, initialization, progress, service.connection.initializations.transcript(cluster.cluster_id)
    )
    code = ExitCode.NO if progress.critical else ExitCode.OK
    return session.show(STATUS, row, region=cluster.region, code=code, warnings=warnings)


def _initialization_row(
    cluster: Cluster, initialization: Initialization, progress: InitializationStatus, transcript: tuple[str, ...]
) -> InitializationRow:
    identity = None
    if initialization.unverified:
        identity = "UNVERIFIED"
    elif initialization.statements:
        identity = "verified"
    return InitializationRow(
        cluster_id=cluster.cluster_id,
        state=cluster.state,
        stage=progress.stage,
        next=progress.next,
        critical=progress.critical or None,
        identity=identity,
        unverified_reason=initialization.unverified or None,
        statements=initialization.statements,
        csr_sha256=initialization.csr_sha256 or None,
        signed_sha256=initialization.signed_sha256 or None,
        anchor_sha256=initialization.anchor_sha256 or None,
        signed_by=initialization.signed_by or None,
        submitted_at=initialization.submitted_at,
        transcript=transcript,
    )


def _fingerprint_text(sha256: str | None) -> str:
    if not sha256:
        return ""
    return f"SHA-256 {sha256}"


def _lines(row: InitializationRow, page: Page) -> Iterator[str]:
    if row.critical:
        mark = Mark.BAD
    elif row.stage == InitializationStep.ACTIVE:
        mark = Mark.REPORTED
    else:
        mark = Mark.ATTENTION
    yield f"{mark.glyph} {row.cluster_id} is {row.state.upper()}: {row.stage}"
    if row.critical:
        yield f"  {row.critical}"
    yield from advice_lines("  next: ", row.next)
    yield ""
    submitted = ""
    if row.submitted_at:
        submitted = instant(row.submitted_at)
    yield from details(
        [
            ("identity", " ".join(part for part in (row.identity, row.unverified_reason) if part)),
            ("csr", _fingerprint_text(row.csr_sha256)),
            ("certificate", _fingerprint_text(row.signed_sha256)),
            ("trust anchor", _fingerprint_text(row.anchor_sha256)),
            ("signed by", row.signed_by or ""),
            ("submitted", submitted),
        ]
    )
    for statement in row.statements:
        yield f"{statement.mark.glyph} {statement.says}"
        if statement.sha256:  # 16 bytes a line
            yield f"    {statement.sha256[:47]}"
            yield f"    {statement.sha256[48:]}"
    if page.wide:
        yield from ("", *row.transcript)


def _monitoring_result(row: InitializationRow) -> MonitoringResult:
    if row.critical:
        level = NagiosState.CRITICAL
    elif row.stage == InitializationStep.ACTIVE:
        level = NagiosState.OK
    else:
        level = NagiosState.WARNING
    return MonitoringResult(level=level, says=f"{row.cluster_id} {row.stage}: {row.critical or row.next}", figures={})


CSR: View[CsrRow] = View(
    schema="cluster.init.csr@1",
    document=CsrRow,
    lines=lambda request, _: [*request.csr.splitlines(), f"SHA-256 {request.csr_sha256}"],
    names=lambda request: [request.csr_sha256],
)
STATUS: View[InitializationRow] = View(
    schema="cluster.init.status@1",
    document=InitializationRow,
    lines=_lines,
    names=lambda row: [row.stage],
    check=_monitoring_result,
)
