"""`quorum`: approvals by several admins: approvers, quorum values, open tokens, and signing off-line."""

from __future__ import annotations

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
from hsmctl.cli.admin_options import AdminOptions, through
from hsmctl.cli.change import ChangeOptions, changes, run_change
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import Noun, passphrase_file_option, verb
from hsmctl.cli.view import Page, View, list_view
from hsmctl.host.rules.quorum import ApprovalBundle, QuorumToken, QuorumTopic, approvers, largest
from hsmctl.host.rules.user import HsmUser, check_name
from hsmctl.token.rules.pkcs11_uri import SCHEME

KEY = "Private RSA-2048 key: a PEM file, or the pkcs11: URI of a key on a token of the context."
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
@time_limited("60s")
def status(session: Session, cluster: str | None, client: str | None) -> int:
    """Show the approvals needed for each service, the approvers and the open tokens, without a login.

    Exit 1 if fewer than M + 1 approvers are registered, because then the loss of one blocks every change, or if the
    HSMs disagree about a value.
    """
    connection = session.connection
    found = _document(connection.use(Quorums).state(connection.account.only(cluster), client))
    wrong = found.approvers < found.needed or None in found.values.values()
    code = ExitCode.NO if wrong else ExitCode.OK
    return session.show(STATUS, found, region=connection.aws.plane.region, code=code)


@verb("register", "hsmctl -c prod quorum register alice --key alice.pem")
@click.argument("name")
@click.option("--key", metavar="KEY", required=True, help=KEY)
@through(approved=False, admin=False)
@changes
def register(session: Session, name: str, key: str, reach: AdminOptions, options: ChangeOptions) -> int:
    """Register an admin or crypto user as an approver. The user logs in and signs with the new key."""

    def plan() -> Plan:
        cluster, access = replace(reach, admin=check_name(name)).resolve(session)
        return session.connection.use(Quorums).plan_register(cluster, access, key)

    return run_change(session, options, plan)


@verb("set", "hsmctl -c prod quorum set user 2", "hsmctl -c prod quorum set quorum 3 --bundle approve.json")
@click.argument("service", type=_SERVICES)
@click.argument("value", type=int)
@through()
@changes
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
    signing = (session.connection if key.startswith(SCHEME) else session.without_context).use(ApprovalSigner)
    asked = signing.read(bundle)
    session.out.say(f"request of {asked.asked_by} on {asked.cluster_id}: {asked.says}")
    return session.show_local(SIGN, _signed(signing.sign(bundle, user, key, replaced=replaced)))


@verb(
    "token",
    "hsmctl -c prod quorum token",
    "hsmctl -c prod user create bob --role admin --bundle approve-bob.json",
    rare=True,
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@client_option
@time_limited("60s")
def list_tokens(session: Session, cluster: str | None, client: str | None) -> int:
    """List the open quorum tokens, if the client host shows them without a login.

    A token is valid only in the session that created it. So a command that needs approval creates its own token with
    --bundle FILE, waits for the signatures and continues in the same session.
    """
    connection = session.connection
    found = connection.use(Quorums).state(connection.account.only(cluster), client)
    if found.tokens is None:
        why = f"{found.host} could not list them; some SDK versions require a login"
        raise Denied(
            "cannot list the open quorum tokens", why, "on that host: cloudhsm-cli, login, quorum token-sign list"
        )
    return session.show(TOKENS, tuple(map(_token, found.tokens)), region=connection.aws.plane.region)


@verb("delete", "hsmctl -c prod quorum delete", "hsmctl -c prod quorum delete --everybody", rare=True)
@click.option("--everybody", is_flag=True, help="Delete the tokens of all users, not only your own.")
@through(approved=False)
@changes
def delete_tokens(session: Session, reach: AdminOptions, options: ChangeOptions, *, everybody: bool) -> int:
    """Delete open quorum tokens.

    Their approvals must be requested again.
    """

    def plan() -> Plan:
        cluster, access = reach.resolve(session)
        return session.connection.use(Quorums).plan_delete_tokens(cluster, access, everybody=everybody)

    return run_change(session, options, plan)


noun = Noun("quorum", "Manage quorum approvals.", status, register, set_value, sign, list_tokens, delete_tokens)


def _document(state: QuorumState) -> QuorumStatus:
    needed = largest(state.values)
    return QuorumStatus(
        cluster_id=state.cluster_id,
        host=state.host,
        active=state.active,
        connected=state.connected,
        values=state.values,
        needed=needed + 1 if needed else 0,
        approvers=len(approvers(state.admins)),
        admins=tuple(map(_approver, state.admins)),
        tokens=tuple(map(_token, state.tokens or ())),
        tokens_known=state.tokens is not None,
    )


def _approver(user: HsmUser) -> ApproverRow:
    return ApproverRow(name=user.name, registered=user.quorum or None, approves=user.approves)


def _token(token: QuorumToken) -> QuorumTokenRow:
    return QuorumTokenRow(
        user=token.user,
        service=token.service,
        required=token.required,
        approvals=token.approvals,
        seconds=token.seconds,
        coverage=token.coverage or None,
        key_reference=token.key_reference or None,
    )


def _signed(bundle: ApprovalBundle) -> SignedBundle:
    return SignedBundle(
        cluster_id=bundle.cluster_id,
        service=bundle.service,
        says=bundle.says,
        asked_by=bundle.asked_by,
        needs=bundle.needs,
        signers=bundle.signers,
        expires_at=bundle.expires_at,
    )


def _status_lines(found: QuorumStatus, page: Page) -> Iterator[str]:
    values = ", ".join(
        f"{name} = {'differs between HSMs' if value is None else value or 'off'}"
        for name, value in found.values.items()
    )
    off = bool(found.values) and all(value == 0 for value in found.values.values())
    yield "No quorum is set: one admin can make any change" if off else f"Quorum values: {values}"
    enough = Mark.REPORTED if found.approvers >= found.needed else Mark.BAD
    needed = f"; {found.needed} needed (quorum plus one spare)" if found.needed else ""
    yield f"{enough.glyph} Admins registered as approvers: {found.approvers} of {len(found.admins)}{needed}"
    columns: tuple[Column[ApproverRow], ...] = (
        Column(title="", cell=lambda row: (Mark.REPORTED if row.approves else Mark.UNPROVEN).glyph),
        Column(title="ADMIN", cell=lambda row: row.name),
        Column(title="REGISTERED", cell=lambda row: row.registered or "no"),
    )
    yield from table(columns, found.admins, wide=page.wide, width=page.width)
    if found.tokens:
        yield "Open quorum tokens"
        yield from table(_TOKENS, found.tokens, wide=page.wide, width=page.width)
    if not found.tokens_known:
        yield f"Could not list open quorum tokens on {found.host} (some SDK versions require a login)"
    yield f"Read from {found.host}, which is connected to {found.connected} of {found.active} ACTIVE HSMs"


_TOKENS: tuple[Column[QuorumTokenRow], ...] = (
    Column(title="BY", cell=lambda row: row.user),
    Column(title="FOR", cell=lambda row: row.service),
    Column(title="APPROVED", cell=lambda row: f"{_number(row.approvals)} of {_number(row.required)}"),
    Column(title="EXPIRES IN", cell=lambda row: "" if row.seconds is None else f"{row.seconds} s"),
    Column(title="COVERAGE", cell=lambda row: row.coverage or ""),
    Column(title="KEY", cell=lambda row: row.key_reference or ""),
)


def _number(value: int | None) -> str:
    return "?" if value is None else str(value)


def _signed_lines(signed: SignedBundle, _: Page) -> Iterator[str]:
    missing = signed.needs - len(signed.signers)
    yield f"{Mark.PROVED.glyph} signed: {signed.says}"
    yield f"  {len(signed.signers)} of {signed.needs} approvals: {', '.join(signed.signers)}"
    yield f"  {'complete' if missing <= 0 else f'{missing} more needed'}; expires {instant(signed.expires_at)}"


STATUS: View[QuorumStatus] = View(
    schema="quorum.status@1",
    document=QuorumStatus,
    lines=_status_lines,
    names=lambda found: [row.name for row in found.admins if row.approves],
    items=lambda found: found.admins,
)
TOKENS = list_view(
    "quorum.token@1",
    QuorumTokenRow,
    _TOKENS,
    lambda row: f"{row.user}/{row.service}",
    nothing="no open quorum tokens; to request approval, add --bundle FILE to the command that needs it",
)
SIGN: View[SignedBundle] = View(
    schema="quorum.sign@1",
    document=SignedBundle,
    lines=_signed_lines,
    names=lambda signed: signed.signers,
)
