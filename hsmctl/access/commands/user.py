"""The `user` commands: list, create, delete, unlock and repair HSM users, and manage their MFA."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

import click

from hsmctl.access.commands.quorum import KEY, client_option
from hsmctl.access.existing_user import ExistingUser
from hsmctl.access.user import UserAccounts, Users
from hsmctl.base.csv_text import csv_text
from hsmctl.change.rules.fulfilled import Fulfilled
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.admin_options import AdminOptions, admin_options
from hsmctl.cli.change import ChangeOptions, changes, completable, may_break, run_change, saves_settings
from hsmctl.cli.output import Format
from hsmctl.cli.parameters import CLUSTER_NAME, if_missing_option
from hsmctl.cli.problem_text import with_next_steps
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.host.rules.reported import connected_hsms
from hsmctl.host.rules.user import HsmUser, Role, UserDefect, troubles_mark
from hsmctl.password.rules.typed_place import SINK_HELP
from hsmctl.sync.commands.last_check import other_findings
from hsmctl.sync.rules.evidence.observed import subjects_seen

_ROLES = click.Choice(list(map(str, Role)))
_sink_option = click.option(
    "--sink",
    metavar="WHERE",
    default="",
    help=f"Where the password is kept: {SINK_HELP}. If nothing is there, a new one is saved first.",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class UserRow:
    """One user."""

    name: str
    role: str
    locked: str
    """true, false, inconsistent, or unknown."""
    is_locked: bool | None
    """Whether it is locked on any HSM; null if that is unknown."""
    mfa: str | None
    """The status of multi-factor authentication: enabled or inconsistent; null if off."""
    quorum: str | None
    """The status of the registration as an approver: enabled or inconsistent; null if not registered."""
    coverage: str
    """full means: on every HSM that the client host is connected to."""
    troubles: tuple[str, ...]
    """The problems, in the order in which they are repaired."""
    fix: str | None = None
    """The command that repairs the first problem."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UserList:
    """The users of a cluster."""

    cluster_id: str
    host: str
    """The client host that was asked."""
    active: int
    connected: int
    users: tuple[UserRow, ...]
    sync_check: str | None = None
    """What the last sync check of the cluster found, with its age."""


@verb(
    "list",
    "hsmctl --lab user list",
    "hsmctl -c prod user list cluster-a2b3c4d5e6f --client app1 -o json",
    formats=(Format.CSV,),
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@client_option
@time_limited()
def list_users(session: Session, cluster: str | None, client: str | None) -> int:
    """List the users of a cluster with role, lock, MFA, quorum registration and coverage. No login is needed.

    Exit 1 if a user is locked or not the same on every HSM, 6 if the client host is not connected to all HSMs.
    """
    connection = session.connection
    target = connection.account.cluster_or_only(cluster)
    listing, report = connection.use(UserAccounts).check(target, client)
    user_list = user_list_document(listing)
    user_list = replace(user_list, sync_check=other_findings(session, target, subjects_seen(report)))
    return session.show(
        LIST,
        user_list,
        region=connection.aws.plane.region,
        warnings=_connection_warnings(listing),
        code=report.exit_code,
    )


@verb(
    "create",
    "hsmctl --lab user create alice --role crypto-user",
    "hsmctl -c prod user create bob --role admin --bundle approve-bob.json",
)
@click.argument("name")
@click.option("--role", type=_ROLES, required=True, help="Role of the user.")
@_sink_option
@if_missing_option
@admin_options()
@changes
@completable
@saves_settings
def create_user(
    session: Session, name: str, role: str, sink: str, reach: AdminOptions, options: ChangeOptions, *, if_missing: bool
) -> int:
    """Create a user on every HSM. Passwords that the context does not name are asked for at the terminal.

    Refused while the client host is not connected to every HSM, or while an HSM is being added or removed: that HSM
    would never get the user.
    """

    def plan() -> Plan | Fulfilled:
        request = (*reach.resolve(session), name, Role(role), sink)
        if if_missing and (fulfilled := session.connection.use(ExistingUser).find(*request)):
            return fulfilled
        return _user_accounts(session).plan_create(*request)

    return run_change(session, options, plan)


@verb("delete", "hsmctl -c prod user delete bob --confirm d5e6f7")
@click.argument("name")
@admin_options()
@changes
@completable
@may_break
@saves_settings
def delete_user(session: Session, name: str, reach: AdminOptions, options: ChangeOptions) -> int:
    """Delete a user from every HSM. A user who owns keys cannot be deleted.

    Refused if a key's quorum could not be met without the user.
    """
    return run_change(session, options, lambda: _user_accounts(session).plan_delete(*reach.resolve(session), name))


@verb("change-password", "hsmctl -c prod user change-password alice")
@click.argument("name")
@_sink_option
@admin_options()
@changes
@completable
def change_password(session: Session, name: str, sink: str, reach: AdminOptions, options: ChangeOptions) -> int:
    """Set a user's password on every HSM.

    An approver is registered again if `admin_keys` names the key, and must otherwise do that afterwards.

    If the context says where the user's password is kept, a new one is generated, and replaces the old one there.
    That is refused while another cluster reads the same place. The old password is kept for backups; see
    `hsmctl help passwords`.
    """
    return run_change(
        session, options, lambda: _user_accounts(session).plan_password(*reach.resolve(session), name, sink)
    )


@verb("unlock", "hsmctl -c prod user unlock alice")
@click.argument("name")
@admin_options()
@changes
@completable
def unlock_user(session: Session, name: str, reach: AdminOptions, options: ChangeOptions) -> int:
    """Unlock a user by setting a password. It may be the old one.

    A stored password may be out of date, so a terminal asks. A script needs --confirm only if the password was refused,
    was changed since hsmctl last used it, or may be another cluster's, or if its place is empty.
    """
    return run_change(session, options, lambda: _user_accounts(session).plan_unlock(*reach.resolve(session), name))


@verb("repair", "hsmctl -c prod user repair alice --dry-run", "hsmctl -c prod user repair alice --role crypto-user")
@click.argument("name")
@click.option("--role", type=_ROLES, help="Correct role. Needed if HSMs disagree about it.")
@admin_options()
@changes
@completable
def repair_user(session: Session, name: str, role: str | None, reach: AdminOptions, options: ChangeOptions) -> int:
    """Repair a user who is missing, locked or different on some HSMs. CloudHSM does not do this by itself.

    It chooses the fix. The single fixes are `user unlock`, `user replicate` and `user change-password`.
    """
    correct_role = Role(role) if role else None
    return run_change(
        session, options, lambda: _user_accounts(session).plan_repair(*reach.resolve(session), name, correct_role)
    )


@verb(
    "replicate",
    "hsmctl -c prod user replicate alice",
    "hsmctl -c prod user replicate alice --bundle approve.json",
    rare=True,
)
@click.argument("name")
@admin_options()
@changes
@completable
def replicate_user(session: Session, name: str, reach: AdminOptions, options: ChangeOptions) -> int:
    """Create a user on the HSMs that lack it. Nothing changes on the other HSMs.

    Enter the user's current password: another one would give the same user name two passwords.
    """
    return run_change(session, options, lambda: _user_accounts(session).plan_replicate(*reach.resolve(session), name))


@verb("enrol", "hsmctl -c prod user mfa enrol alice --key alice.pem", aliases=("enroll",))
@click.argument("name")
@click.option("--key", metavar="KEY", required=True, help=KEY)
@admin_options()
@changes
@completable
@saves_settings
def enrol(session: Session, name: str, key: str, reach: AdminOptions, options: ChangeOptions) -> int:
    """Enable MFA for a user, or replace the key. It signs one MFA token for each HSM, now and at every login.

    An approver must use the key that is registered for approvals, and stays an approver.
    """
    return run_change(session, options, lambda: _user_accounts(session).plan_enrol(*reach.resolve(session), name, key))


@verb("remove", "hsmctl -c prod user mfa remove alice")
@click.argument("name")
@admin_options()
@changes
@completable
def disenrol(session: Session, name: str, reach: AdminOptions, options: ChangeOptions) -> int:
    """Disable MFA for a user. This sets a new password and ends the user's registration as an approver."""
    return run_change(session, options, lambda: _user_accounts(session).plan_disenrol(*reach.resolve(session), name))


noun = Noun(
    "user",
    "Manage the users of a cluster.",
    *(list_users, create_user, delete_user, change_password, unlock_user, repair_user, replicate_user),
    Noun("mfa", "Manage multi-factor authentication (MFA).", enrol, disenrol),
)


def _user_accounts(session: Session) -> UserAccounts:
    return session.connection.use(UserAccounts)


def user_list_document(listing: Users) -> UserList:
    """Convert a listing of users to the output of `user list`."""
    return UserList(
        cluster_id=listing.cluster_id,
        host=listing.host,
        active=listing.active,
        connected=listing.connected,
        users=tuple(_user_row(user, listing.fixes.get(user.name)) for user in listing.users),
    )


def _user_row(user: HsmUser, fix: str | None) -> UserRow:
    return UserRow(
        name=user.name,
        role=user.role,
        locked=user.locked,
        is_locked={"true": True, "inconsistent": True, "false": False}.get(user.locked),
        mfa=user.mfa or None,
        quorum=user.quorum or None,
        coverage=user.coverage,
        troubles=tuple(map(str, user.troubles)),
        fix=fix,
    )


def _connection_warnings(listing: Users) -> tuple[str, ...]:
    """Return a warning if the client host does not see every HSM."""
    members = listing.active + listing.degraded
    if listing.connected >= members:
        return ()
    states = "ACTIVE or DEGRADED" if listing.degraded else "ACTIVE"
    connected = f"{listing.connected} of {members} {states} HSMs"
    return (f"{listing.host} is connected to {connected}; the others were not checked",)


def _glyph(row: UserRow) -> str:
    return troubles_mark(row.troubles).glyph


def _locked_cell(row: UserRow) -> str:
    if row.locked == "false":
        return "no"
    return row.locked


def _problem_cell(row: UserRow) -> str:
    return "; ".join(UserDefect(defect).words for defect in row.troubles)


def _list_lines(user_list: UserList, page: Page) -> Iterator[str]:
    columns: tuple[Column[UserRow], ...] = (
        Column(title="", cell=_glyph),
        Column(title="USER", cell=lambda row: row.name),
        Column(title="ROLE", cell=lambda row: row.role),
        Column(title="LOCKED", cell=_locked_cell),
        Column(title="MFA", cell=lambda row: row.mfa or ""),
        Column(title="QUORUM", cell=lambda row: row.quorum or ""),
        Column(title="COVERAGE", cell=lambda row: row.coverage),
        Column(title="PROBLEM", cell=_problem_cell),
    )
    lines = table(columns, user_list.users, wide=page.wide, width=page.width)
    yield from with_next_steps(lines, [row.fix for row in user_list.users])
    yield f"Read from {user_list.host}, which is connected to {connected_hsms(user_list.connected, user_list.active)}"
    yield "Skipped keys, quorum values and trust anchors"
    if user_list.sync_check:
        yield user_list.sync_check


def _csv(user_list: UserList) -> str:
    rows = (
        (row.name, row.role, row.locked, row.mfa or "", row.quorum or "", row.coverage, _problem_cell(row))
        for row in user_list.users
    )
    return csv_text([("name", "role", "locked", "mfa", "quorum", "coverage", "problem"), *rows])


LIST: View[UserList] = View(
    schema="user.list@1",
    document=UserList,
    lines=_list_lines,
    names=lambda user_list: [row.name for row in user_list.users],
    items=lambda user_list: user_list.users,
    exports={Format.CSV: _csv},
)
