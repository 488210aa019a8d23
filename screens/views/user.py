"""The users of a cluster on every HSM that a client host reaches, and its quorum."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.command import ArgumentKind, UiCommand, form_command
from hsmctl.screens.state.command_list import COPY, DESCRIBE, FILTER, HELP, LINE, SYNC
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.hints import ui_hint
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.cluster_details import change_lines
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.widgets.column import TableColumn, wrap_spans
from hsmctl.screens.widgets.detail import fact_lines, note_lines, side_by_side
from hsmctl.screens.widgets.facts import Fact, error_details, error_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.geometry import Size

from hsmctl.access.approval_signing import ApprovalSigner
from hsmctl.access.quorum import Quorums, QuorumState
from hsmctl.access.user import UserAccounts, Users
from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Denied, HsmctlError, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted, shell_word
from hsmctl.host.rules.quorum import TOKEN_LIFE, ApprovalBundle, QuorumToken, largest
from hsmctl.host.rules.reported import connected_hsms
from hsmctl.host.rules.user import HsmUser

SOON = timedelta(minutes=2)
"""Time left from which the countdown is red."""


def quorum_lines(state: QuorumState) -> Iterator[Spans]:
    """Show the approvals that each service needs, and the approvers."""
    approvers = [user.name for user in state.admins if user.approves]
    needed = largest(state.values)
    spare = len(approvers) - needed
    yield (" approvals needed  ", TextRole.MUTED), (_asked(state.values), TextRole.PLAIN)
    mark = Mark.REPORTED if not needed or spare > 0 else Mark.ATTENTION if spare == 0 else Mark.BAD
    said = f" {', '.join(approvers) or 'none'}"
    yield (
        (" approvers         ", TextRole.MUTED),
        sign(mark),
        (said, TextRole.PLAIN),
        (_spare(spare, needed), role(mark)),
    )
    others = [user.name for user in state.admins if not user.approves]
    if others:
        yield (" not registered    ", TextRole.MUTED), (", ".join(others), TextRole.MUTED)
    if not needed:
        yield (" next              ", TextRole.MUTED), _first_step(approvers)


def _spare(spare: int, needed: int) -> str:
    """Return how many approvers can be lost; nothing if no approval is needed."""
    if not needed:
        return ""
    return f"  {spare} to spare" if spare > 0 else "  none to spare" if spare == 0 else f"  {-spare} missing"


def _first_step(approvers: Sequence[str]) -> tuple[str, TextRole]:
    words = (
        ":set_quorum sets how many approvals are needed"
        if approvers
        else ":register makes the selected admin an approver"
    )
    return words, TextRole.ACCENT


def token_lines(tokens: Sequence[QuorumToken] | None, told_at: datetime, now: datetime) -> Iterator[Spans]:
    """Show each open token: its purpose, its approvals, and the time left."""
    if tokens is None:
        yield (" open              ", TextRole.MUTED), ("unknown: the cluster does not list them", TextRole.MUTED)
    for token in tokens or ():
        life = timedelta(seconds=token.seconds) if token.seconds is not None else TOKEN_LIFE
        words = f" {token.service} for {token.user}  {_dots(token.approvals or 0, token.required or 0)}  "
        yield (
            (" open              ", TextRole.MUTED),
            sign(Mark.PENDING),
            (words, TextRole.PLAIN),
            _left(told_at + life - now),
        )


def approval_file_lines(path: str, asked: ApprovalBundle, approvers: Sequence[str], now: datetime) -> Iterator[Spans]:
    """Show what a file asks approval for, who has signed, who can still sign, and the time left."""
    missing = asked.needs - len(asked.signers)
    yield ((f" APPROVAL {path}", TextRole.STRONG),)
    yield (" asked             ", TextRole.MUTED), (f"{asked.asked_by}: {asked.says}", TextRole.STRONG)
    yield (" on                ", TextRole.MUTED), (asked.cluster_id, TextRole.PLAIN)
    signed = f" {', '.join(asked.signers) or 'none yet'}   {_dots(len(asked.signers), asked.needs)}"
    yield (
        (" signed            ", TextRole.MUTED),
        sign(Mark.REPORTED if missing <= 0 else Mark.PENDING),
        (signed, TextRole.PLAIN),
    )
    yield (" left              ", TextRole.MUTED), _left(asked.expires_at - now)
    if missing > 0 and asked.expires_at > now:
        others = ", ".join(name for name in approvers if name not in asked.signers) or "an approver"
        yield (" next              ", TextRole.MUTED), (f"type :approve, or send the file to {others}", TextRole.ACCENT)


def _asked(by_service: Mapping[str, int | None]) -> str:
    words = {service: "differs" if value is None else value or "off" for service, value in by_service.items()}
    return ", ".join(f"{service} {word}" for service, word in words.items()) or "none"


def _dots(given: int, wanted: int) -> str:
    """Show progress as dots and as numbers."""
    return f"{'●' * given}{'○' * max(0, wanted - given)} {given} of {wanted or '?'}"


def _left(left: timedelta) -> tuple[str, TextRole]:
    """Show the time left."""
    if left <= timedelta():
        return "expired: request it again", TextRole.BAD
    minutes, seconds = divmod(int(left.total_seconds()), 60)
    return f"{minutes}:{seconds:02d} left at most", TextRole.BAD if left < SOON else TextRole.WARN


USER_SECONDS = 150.0
"""Time limit for cloudhsm-cli on a client host."""

_ROOMY = 110
"""Width from which user and quorum are shown side by side."""
_ASKING: tuple[Spans, ...] = (
    ((f"{Mark.PENDING.glyph} reading users with cloudhsm-cli on a client host", TextRole.ACCENT),),
)


_OWN = (
    form_command("create_user", "create a user on all HSMs", "user", "create"),
    form_command("password", "change this user's password on all HSMs", "user", "change-password"),
    form_command("unlock", "unlock this user by setting a password", "user", "unlock"),
    form_command("repair", "make this user equal on all HSMs", "user", "repair"),
    form_command("delete_user", "delete this user from all HSMs", "user", "delete"),
    UiCommand(name="bundle", help="show what a file asks approval for", takes=ArgumentKind.PATH),
    form_command("approve", "approve the request in a file with your key", "quorum", "sign", changes=False),
    form_command("register", "make this admin an approver", "quorum", "register"),
    form_command("set_quorum", "set how many approvals a service needs", "quorum", "set"),
    form_command("drop_tokens", "delete open quorum tokens; they must be requested again", "quorum", "delete"),
)
_ABOUT_ONE = {("user", verb) for verb in ("change-password", "unlock", "repair", "delete")} | {("quorum", "register")}
"""Commands about the selected user."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UserListing:
    """Users and quorum as one client host reports them."""

    users: Users
    quorum: QuorumState
    at: datetime


class UserScreen(ClusterBaseScreen):
    """The list of users."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *_OWN)
    reload_seconds = 120.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (DESCRIBE, SYNC, COPY, FILTER, LINE, HELP)

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._people: UserListing | None = None
        self._error: HsmctlError | None = None
        self._asking = False
        self._bundle_path = ""
        self._bundle: ApprovalBundle | None = None
        """What that file asks approval for."""
        self.users: Table[HsmUser] = Table(_COLUMNS, lambda user: (user.name, user.role), id="users", empty=_ASKING)
        super().__init__(session, cluster, self.users)

    @property
    def data_time(self) -> datetime | None:
        """When the users were read."""
        return self._people.at if self._people else None

    @property
    def reloads_by_itself(self) -> bool:
        """Not after a login was refused or a password was not entered."""
        return not isinstance(self._error, Denied | UsageError)

    @property
    def selected_id(self) -> str | None:
        """The name of the selected user."""
        return self.users.current.name if self.users.current else None

    def on_mount(self) -> None:
        """Read the users."""
        super().on_mount()
        self.verdict.draw(lambda _: [((" ", TextRole.PLAIN), *self._reach())])
        self.read()

    def show(self) -> None:
        """Show the progress of changes, which may wait for approvals."""
        self.detail.update()

    def update_header(self) -> None:
        """Update the countdown of open approvals."""
        super().update_header()
        if self._bundle or (self._people and self._people.quorum.tokens):
            self.detail.refresh()

    def describe(self, width: int) -> Description | None:
        """All details of the selected user, or the error."""
        user = self.users.current
        if user is None:
            return error_details(self._error) if self._error else None
        return user.name, [*_amiss(user, width), *fact_lines(_facts(user), width)]

    def reload(self) -> None:
        """Read the users again."""
        self.read()

    def action_refresh(self) -> None:
        """Read the users again."""
        self.read()

    def form_values(self, form: Form) -> FieldValues | None:
        """Fill in the cluster, the selected user, and the approval file."""
        known = dict(super().form_values(form) or {})
        if form.path in _ABOUT_ONE and form.field("name") and self.selected_id:
            known["name"] = (self.selected_id,)
        if form.path == ("quorum", "sign") and self._bundle_path:
            known["bundle"] = (self._bundle_path,)
        return known

    def arguments(self, takes: ArgumentKind) -> Sequence[str]:
        """Offer the listed users for completion, too."""
        if takes is ArgumentKind.USER:
            return sorted({user.name for user in self.users.rows.items})
        return super().arguments(takes)

    def form_subject(self, form: Form) -> Sequence[Spans]:
        """Name the user to change, or what is to be approved."""
        if form.path == ("quorum", "sign") and self._bundle:
            return [((f"  {self._bundle.asked_by} asks: {self._bundle.says}", TextRole.STRONG),)]
        return (
            [((f"  {self.selected_id}", TextRole.STRONG),)]
            if form.path in _ABOUT_ONE and form.field("name") and self.selected_id
            else []
        )

    def action_bundle(self, path: str = "") -> None:
        """Show an approval file; without a path, close it."""
        self._bundle_path, self._bundle = path, None
        self.read()

    @work(group="users", exclusive=True)
    async def read(self) -> None:
        """Read users and quorum in the background; the old list stays until then."""
        self._asking = True
        self.verdict.refresh()
        try:
            if self._bundle_path:
                self._bundle = await call(lambda: self.session.connection.use(ApprovalSigner).read(self._bundle_path))
                self.detail.draw(self._detail)
            self._people, self._error = await call(self._ask, seconds=USER_SECONDS), None
            self.users.show(sorted(self._people.users.users, key=lambda user: (user.sound, user.role, user.name)))
        except UsageError as error:
            self._bundle_path = ""
            self.warn(f"{error} · {error.hint}")
        except HsmctlError as error:
            self._error = error
            self.users.set_empty_text(error_lines(error, self.size.width))
        finally:
            self._asking = False
            self.verdict.refresh()
            self.detail.draw(self._detail)
            self.update_header()

    def _ask(self) -> UserListing:
        connection, cluster = self.session.connection, self.cluster
        users = connection.use(UserAccounts).list(cluster)
        return UserListing(
            users=users, quorum=connection.use(Quorums).state(cluster, users.host), at=connection.clock.now()
        )

    def _reach(self) -> Spans:
        """The result, which host reported it, and for how many HSMs."""
        pending: Spans = (sign(Mark.PENDING), (" loading  ", TextRole.ACCENT)) if self._asking else ()
        if self._people is None:
            return pending
        if self._error:
            return *pending, sign(Mark.UNREADABLE), (f" refresh failed: {self._error}", TextRole.BAD)
        users = self._people.users
        wrong = sum(not user.sound for user in users.users)
        partial = users.connected < users.active
        mark = Mark.BAD if wrong else Mark.PARTIAL if partial else Mark.REPORTED
        agree = f"users agree{' on these HSMs' if partial else ''} (reported)"
        words = f"{counted(wrong, 'user')} with problems" if wrong else agree
        far = f"   read by {users.host} from {connected_hsms(users.connected, users.active)}"
        return *pending, sign(mark), (f" {words}", role(mark)), (far, TextRole.WARN if partial else TextRole.MUTED)

    def _detail(self, room: Size) -> list[Spans]:
        """User and quorum side by side; with little room, the user's problems above the quorum."""
        user, quorum_part = self.users.current, list(self._quorum_part())
        if user is None:
            return quorum_part
        if room.width >= _ROOMY:
            part = room.width * 2 // 5
            return side_by_side(_told(user, part), quorum_part, part)
        amiss = [*_amiss(user, room.width), ()] if user.troubles else []
        return [*amiss, *quorum_part]

    def _quorum_part(self) -> Iterator[Spans]:
        """Running changes, the approval file, open tokens, needed approvals, and approvers."""
        people, now = self._people, self.session.connection.clock.now()
        yield from change_lines(self.fleet.runs, self.cluster)
        if self._bundle is not None:
            approvers = [each.name for each in people.quorum.admins if each.approves] if people else []
            yield from approval_file_lines(self._bundle_path, self._bundle, approvers, now)
            yield ()
        if people is not None:
            yield ((" QUORUM", TextRole.STRONG),)
            yield from token_lines(people.quorum.tokens, people.at, now)
            yield from quorum_lines(people.quorum)


def _told(user: HsmUser, width: int) -> Iterator[Spans]:
    """Show a user's problems and facts."""
    yield ((f" {user.name}", TextRole.STRONG),)
    yield from _amiss(user, width)
    yield from fact_lines(_facts(user), width)


def _amiss(user: HsmUser, width: int) -> Iterator[Spans]:
    """Show what is wrong with a user, and how to fix it."""
    for trouble in user.troubles:
        yield from note_lines(sign(Mark.BAD), f"{user.name}: {trouble}", width)
        fix = ui_hint(f"hsmctl {trouble.repair} {shell_word(user.name)}")
        yield from wrap_spans(((f"   {fix}", TextRole.ACCENT),), width)


def _facts(user: HsmUser) -> Iterator[Fact]:
    yield "role", user.role
    yield "locked", "no" if user.locked == "false" else user.locked
    yield "second factor", user.mfa or "none"
    yield "approver", user.quorum or "no"
    yield "coverage", user.coverage
    yield from ((name.replace("-", " "), str(value)) for name, value in user.more.items())


def _wrong(user: HsmUser) -> str:
    return "; ".join(user.troubles)


def _drawn(user: HsmUser) -> Spans:
    return sign(Mark.REPORTED if user.sound else Mark.BAD), (f" {user.name}", TextRole.STRONG)


_COLUMNS: tuple[TableColumn[HsmUser], ...] = (
    TableColumn(heading=("USER",), text=lambda user: user.name, draw=_drawn, width=18),
    TableColumn(heading=("ROLE",), text=lambda user: user.role, width=24),
    TableColumn(
        heading=("LOCKED",), text=lambda user: "no" if user.locked == "false" else user.locked, width=12, from_width=110
    ),
    TableColumn(heading=("MFA",), text=lambda user: user.mfa or "–", role=TextRole.MUTED, width=9, from_width=110),
    TableColumn(
        heading=("QUORUM",), text=lambda user: user.quorum or "–", role=TextRole.MUTED, width=12, from_width=94
    ),
    TableColumn(heading=("COVERAGE",), text=lambda user: user.coverage, width=12),
    TableColumn(heading=("WRONG",), text=_wrong, role=TextRole.BAD, width=12, grows=True, from_width=70),
)
"""At 80 columns, the column WRONG also shows that a user is locked."""
