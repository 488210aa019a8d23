"""The `quorum` commands, for changes that several users must approve (M of N access control)."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime

import click

from hsmctl.access.approval_signing import ApprovalSigner
from hsmctl.access.quorum import Quorums, QuorumState
from hsmctl.base.errors import Denied, ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.admin_options import AdminOptions, admin_options
from hsmctl.cli.change import ChangeOptions, changes, completable, run_change, saves_settings
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import Noun, passphrase_file_option, verb
from hsmctl.cli.view import Page, View, list_view
from hsmctl.host.rules.quorum import ApprovalBundle, QuorumToken, QuorumTopic, approvers, largest_quorum_value
from hsmctl.host.rules.user import HsmUser, check_name
from hsmctl.token.rules.pkcs11_uri import SCHEME

KEY = "Private RSA-2048 key: a PEM file, or the pkcs11: URI of a key in a cluster or token of the context."
"""The help text of the option `--key`, here and in `user mfa enrol`."""
client_option = click.option(
    "--client",
    type=Completed("client"),
    metavar="NAME",
    help="Client host to ask. Default: one that serves the cluster.",
)
_SERVICES = click.Choice(list(map(str, QuorumTopic)))


@dataclass(frozen=True, slots=True, kw_only=True)
class ApproverRow:
    """One admin."""

    name: str
    registered: str | None
    """The status of the registration as an approver: enabled or inconsistent; null if not registered."""
    approves: bool
    """Whether this admin can approve: registered on every HSM that the client host is connected to."""


@dataclass(frozen=True, slots=True, kw_only=True)
class QuorumTokenRow:
    """One open token."""

    user: str
    service: str
    required: int | None
    approvals: int | None
    seconds: int | None
    """Remaining lifetime, as cloudhsm-cli reports it."""
    coverage: str | None
    key_reference: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class QuorumStatus:
    """The quorum of a cluster."""

    cluster_id: str
    host: str
    active: int
    connected: int
    values: Mapping[str, int | None]
    """Approvals needed for each service: 0 if its quorum is off, null if the HSMs disagree."""
    needed: int
    """Approvers needed: the largest value plus one spare."""
    approvers: int
    admins: tuple[ApproverRow, ...]
    tokens: tuple[QuorumTokenRow, ...]
    tokens_known: bool = True
    """False if the cluster lists open tokens only to a logged-in user."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SignedBundle:
    """A bundle that was signed."""

    cluster_id: str
    service: str
    says: str
    """What is approved."""
    asked_by: str
    needs: int
    signers: tuple[str, ...]
    expires_at: datetime


@verb("status", "hsmctl --lab quorum status", "hsmctl -c prod quorum status cluster-a2b3c4d5e6f -o json")
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@client_option
@time_limited()
def status(session: Session, cluster: str | None, client: str | None) -> int:
    """Show the approvals needed for each service, the approvers and open quorum tokens. Needs no login.

    Exit 1 if fewer than M + 1 approvers are registered, because then the loss of one blocks every change, or if the
    HSMs disagree about a value.
    """
    connection = session.connection
    document = _status_document(connection.use(Quorums).state(connection.account.cluster_or_only(cluster), client))
    too_few_approvers = document.approvers < document.needed
    hsms_disagree = None in document.values.values()
    code = ExitCode.NO if too_few_approvers or hsms_disagree else ExitCode.OK
    return session.show(STATUS, document, region=connection.aws.plane.region, code=code)


@verb("register", "hsmctl -c prod quorum register alice --key alice.pem")
@click.argument("name")
@click.option("--key", metavar="KEY", required=True, help=KEY)
@admin_options(approved=False, admin=False)
@changes
@saves_settings
def register(session: Session, name: str, key: str, reach: AdminOptions, options: ChangeOptions) -> int:
    """Register an admin or crypto user as an approver. The user logs in and signs with the new key.

    A user with MFA must register the MFA key.
    """

    def plan() -> Plan:
        cluster, access = replace(reach, admin=check_name(name)).resolve(session)
        return session.connection.use(Quorums).plan_register(cluster, access, key)

    return run_change(session, options, plan)


@verb("set", "hsmctl -c prod quorum set user 2", "hsmctl -c prod quorum set quorum 3 --bundle approve.json")
@click.argument("service", type=_SERVICES)
@click.argument("value", type=int)
@admin_options()
@changes
@completable
def set_value(session: Session, service: str, value: int, reach: AdminOptions, options: ChangeOptions) -> int:
    """Set how many approvals a service needs: 2 to 8, or 1 to switch its quorum off.

    Refused unless one approver more than that is registered.
    """

    def plan() -> Plan:
        cluster, access = reach.resolve(session)
        return session.connection.use(Quorums).plan_set(cluster, access, QuorumTopic(service), value)

    return run_change(session, options, plan)


@verb(
    "sign",
    "hsmctl quorum sign approve-bob.json --user alice --key alice.pem",
    "hsmctl -c prod quorum sign approve-bob.json --user alice --key 'pkcs11:token=alice;object=approval'",
)
@click.argument("bundle")
@click.option("--user", metavar="NAME", required=True, help="User who approves.")
@click.option("--key", metavar="KEY", required=True, help=KEY)
@click.option(
    "--replaced", cls=Rare, is_flag=True, help="The key was registered from another machine and replaced an older one."
)
@passphrase_file_option
def sign(session: Session, bundle: str, user: str, key: str, *, replaced: bool) -> int:
    """Approve the request in a bundle by signing it. This works off-line; the request is printed first."""
    # Only a key on a token needs the context.
    connection = session.connection if key.startswith(SCHEME) else session.without_context
    signing = connection.use(ApprovalSigner)
    request = signing.read(bundle)
    session.out.say(f"request of {request.asked_by} on {request.cluster_id}: {request.says}")
    return session.show_local(SIGN, _signed_bundle_document(signing.sign(bundle, user, key, replaced=replaced)))


@verb(
    "token",
    "hsmctl -c prod quorum token",
    "hsmctl -c prod user create bob --role admin --bundle approve-bob.json",
    rare=True,
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@client_option
@time_limited()
def list_tokens(session: Session, cluster: str | None, client: str | None) -> int:
    """List the open quorum tokens, if the client host shows them without a login.

    A quorum token is valid only in the session that created it. So a command that needs approval creates its own
    with --bundle FILE, waits for the signatures and continues in the same session.
    """
    connection = session.connection
    state = connection.use(Quorums).state(connection.account.cluster_or_only(cluster), client)
    if state.tokens is None:
        why = f"{state.host} could not list them; some SDK versions require a login"
        raise Denied(
            "cannot list the open quorum tokens", why, "on that host: cloudhsm-cli, login, quorum token-sign list"
        )
    return session.show(TOKENS, tuple(map(_token_row, state.tokens)), region=connection.aws.plane.region)


@verb("delete", "hsmctl -c prod quorum delete", "hsmctl -c prod quorum delete --everybody", rare=True)
@click.option("--everybody", is_flag=True, help="Delete the quorum tokens of all users, not only your own.")
@admin_options(approved=False)
@changes
@completable
def delete_tokens(session: Session, reach: AdminOptions, options: ChangeOptions, *, everybody: bool) -> int:
    """Delete open quorum tokens.

    Their approvals must be requested again.
    """

    def plan() -> Plan:
        cluster, access = reach.resolve(session)
        return session.connection.use(Quorums).plan_delete_tokens(cluster, access, everybody=everybody)

    return run_change(session, options, plan)


noun = Noun("quorum", "Manage quorum approvals.", status, register, set_value, sign, list_tokens, delete_tokens)


def _status_document(state: QuorumState) -> QuorumStatus:
    largest_value = largest_quorum_value(state.values)
    approvers_needed = largest_value + 1 if largest_value else 0
    return QuorumStatus(
        cluster_id=state.cluster_id,
        host=state.host,
        active=state.active,
        connected=state.connected,
        values=state.values,
        needed=approvers_needed,
        approvers=len(approvers(state.admins)),
        admins=tuple(map(_approver_row, state.admins)),
        tokens=tuple(map(_token_row, state.tokens or ())),
        tokens_known=state.tokens is not None,
    )


def _approver_row(user: HsmUser) -> ApproverRow:
    return ApproverRow(name=user.name, registered=user.quorum or None, approves=user.approves)


def _token_row(token: QuorumToken) -> QuorumTokenRow:
    return QuorumTokenRow(
        user=token.user,
        service=token.service,
        required=token.required,
        approvals=token.approvals,
        seconds=token.seconds,
        coverage=token.coverage or None,
        key_reference=token.key_reference or None,
    )


def _signed_bundle_document(bundle: ApprovalBundle) -> SignedBundle:
    return SignedBundle(
        cluster_id=bundle.cluster_id,
        service=bundle.service,
        says=bundle.says,
        asked_by=bundle.asked_by,
        needs=bundle.needs,
        signers=bundle.signers,
        expires_at=bundle.expires_at,
    )


def _values_line(values: Mapping[str, int | None]) -> str:
    if values and all(value == 0 for value in values.values()):
        return "No quorum is set: one admin can make any change"
    texts = ", ".join(f"{service} = {_value_text(value)}" for service, value in values.items())
    return f"Quorum values: {texts}"


def _value_text(value: int | None) -> str:
    if value is None:
        return "differs between HSMs"
    if value == 0:
        return "off"
    return str(value)


def _approvers_line(document: QuorumStatus) -> str:
    mark = Mark.REPORTED if document.approvers >= document.needed else Mark.BAD
    line = f"{mark.glyph} Admins registered as approvers: {document.approvers} of {len(document.admins)}"
    if document.needed:
        line += f"; {document.needed} needed (quorum plus one spare)"
    return line


def _approver_glyph(row: ApproverRow) -> str:
    mark = Mark.REPORTED if row.approves else Mark.UNPROVEN
    return mark.glyph


def _status_lines(document: QuorumStatus, page: Page) -> Iterator[str]:
    yield _values_line(document.values)
    yield _approvers_line(document)
    columns: tuple[Column[ApproverRow], ...] = (
        Column(title="", cell=_approver_glyph),
        Column(title="ADMIN", cell=lambda row: row.name),
        Column(title="REGISTERED", cell=lambda row: row.registered or "no"),
    )
    yield from table(columns, document.admins, wide=page.wide, width=page.width)
    if document.tokens:
        yield "Open quorum tokens"
        yield from table(_TOKEN_COLUMNS, document.tokens, wide=page.wide, width=page.width)
    if not document.tokens_known:
        yield f"Could not list open quorum tokens on {document.host} (some SDK versions require a login)"
    yield f"Read from {document.host}, which is connected to {document.connected} of {document.active} ACTIVE HSMs"


def _expiry_cell(row: QuorumTokenRow) -> str:
    if row.seconds is None:
        return ""
    return f"{row.seconds} s"


_TOKEN_COLUMNS: tuple[Column[QuorumTokenRow], ...] = (
    Column(title="BY", cell=lambda row: row.user),
    Column(title="FOR", cell=lambda row: row.service),
    Column(title="APPROVED", cell=lambda row: f"{_number_cell(row.approvals)} of {_number_cell(row.required)}"),
    Column(title="EXPIRES IN", cell=_expiry_cell),
    Column(title="COVERAGE", cell=lambda row: row.coverage or ""),
    Column(title="KEY", cell=lambda row: row.key_reference or ""),
)


def _number_cell(value: int | None) -> str:
    if value is None:
        return "?"
    return str(value)


def _signed_lines(bundle: SignedBundle, _: Page) -> Iterator[str]:
    missing = bundle.needs - len(bundle.signers)
    yield f"{Mark.PROVED.glyph} signed: {bundle.says}"
    yield f"  {len(bundle.signers)} of {bundle.needs} approvals: {', '.join(bundle.signers)}"
    progress = "complete" if missing <= 0 else f"{missing} more needed"
    yield f"  {progress}; expires {instant(bundle.expires_at)}"


STATUS: View[QuorumStatus] = View(
    schema="quorum.status@1",
    document=QuorumStatus,
    lines=_status_lines,
    names=lambda document: [row.name for row in document.admins if row.approves],
    items=lambda document: document.admins,
)
TOKENS = list_view(
    "quorum.token@1",
    QuorumTokenRow,
    _TOKEN_COLUMNS,
    lambda row: f"{row.user}/{row.service}",
    nothing="no open quorum tokens; to request approval, add --bundle FILE to the command that needs it",
)
SIGN: View[SignedBundle] = View(
    schema="quorum.sign@1",
    document=SignedBundle,
    lines=_signed_lines,
    names=lambda bundle: bundle.signers,
)
