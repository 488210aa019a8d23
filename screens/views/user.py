"""The Users tab: a cluster's HSM users, whether each is the same on every HSM, and the quorum settings.

The data comes from `cloudhsm-cli` on a client host.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from itertools import groupby, islice
from typing import ClassVar

from textual import work
from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.access.approval_signing import ApprovalSigner
from hsmctl.access.quorum import Quorums, QuorumState
from hsmctl.access.user import UserAccounts, Users
from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Denied, HsmctlError, UsageError
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize
from hsmctl.host.rules.quorum import TOKEN_LIFE, ApprovalBundle, QuorumToken, approvers_level, largest_quorum_value
from hsmctl.host.rules.reported import connected_hsms
from hsmctl.host.rules.user import APPLIANCE, FULL, HsmUser, Role, UserDefect
from hsmctl.screens.frame.cluster_screen import ClusterBaseScreen
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.fix import fix_title
from hsmctl.screens.frame.own_data import OwnData, missing_host_fix
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import ArgumentKind, UiCommand, form_command
from hsmctl.screens.state.commands.command_list import CHECK, DESCRIBE, FILTER, FIX
from hsmctl.screens.state.commands.shared_forms import APPROVE, FAILED_LOGINS, RESET_LOGIN
from hsmctl.screens.state.content.events import event_mark, event_title
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.signs import (
    sign_of,
    user_subject,
)
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.views.timeline.recent_events import read_recent_events
from hsmctl.screens.widgets.approval_text import approval_dots, signature_lines, time_left_span
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn, wrap_spans
from hsmctl.screens.widgets.detail import Detail, heading, note_lines
from hsmctl.screens.widgets.facts import Fact, finding_lines, section
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, role, sign
from hsmctl.screens.widgets.panel import Area, Panel
from hsmctl.screens.widgets.table import Table
from hsmctl.status.rules.problem import Problem
from hsmctl.status.rules.timeline import EventSource, Timeline

_SERVICE_WORDS = {"user": "user changes", "quorum": "quorum changes", "cluster": "mTLS changes"}


def quorum_lines(state: QuorumState) -> Iterator[Spans]:
    """Show the approvals that each service needs, and the approvers.

    The spare approvers are counted against the highest number.
    """
    approvers = [user.name for user in state.admins if user.approves]
    needed = largest_quorum_value(state.values)
    spare = len(approvers) - needed
    yield (" Approvals needed  ", TextRole.MUTED), (_quorum_values_text(state.values), TextRole.PLAIN)
    mark = approvers_level(state.values, len(approvers)).mark
    names = f" {', '.join(approvers) or 'none'}"
    yield (
        (" Approvers         ", TextRole.MUTED),
        sign(mark),
        (names, TextRole.PLAIN),
        (_spare_text(spare, needed), role(mark)),
    )
    others = [user.name for user in state.admins if not user.approves]
    if others:
        yield (" Not registered    ", TextRole.MUTED), (", ".join(others), TextRole.MUTED)
    if not needed:
        yield (" Next              ", TextRole.MUTED), _first_step(approvers)


def _spare_text(spare: int, needed: int) -> str:
    """Return how many approvers can be lost; nothing if no approval is needed."""
    if not needed:
        return ""
    if spare > 0:
        return f"  {spare} to spare"
    if spare == 0:
        return "  none to spare"
    return f"  {-spare} missing"


def _first_step(approvers: Sequence[str]) -> tuple[str, TextRole]:
    if approvers:
        return ":set_quorum sets how many approvals are needed", TextRole.ACCENT
    return ":register makes the selected admin an approver", TextRole.ACCENT


def token_lines(tokens: Sequence[QuorumToken] | None, read_at: datetime, now: datetime) -> Iterator[Spans]:
    """Yield each open quorum token with its purpose, approvals and remaining time.

    Args:
        tokens: None if the cluster does not list them.
        read_at: When the tokens were read; their lifetime counts from then.
    """
    if tokens is None:
        yield (" Open requests     ", TextRole.MUTED), ("unknown: this cluster does not list them", TextRole.MUTED)
    for token in tokens or ():
        if token.seconds is not None:
            lifetime = timedelta(seconds=token.seconds)
        else:
            lifetime = TOKEN_LIFE
        words = f" {token.service} for {token.user}  {approval_dots(token.approvals or 0, token.required or 0)}  "
        yield (
            (" Open requests     ", TextRole.MUTED),
            sign(Mark.PENDING),
            (words, TextRole.PLAIN),
            time_left_span(read_at + lifetime - now),
        )


def approval_file_lines(path: str, bundle: ApprovalBundle, approvers: Sequence[str], now: datetime) -> Iterator[Spans]:
    """Show what a file asks approval for, who has signed, who can still sign, and the time left."""
    missing = bundle.needs - len(bundle.signers)
    yield heading("Approval", path)
    yield from signature_lines(bundle, now)
    if missing > 0 and bundle.expires_at > now:
        others = ", ".join(name for name in approvers if name not in bundle.signers) or "an approver"
        yield (" Next              ", TextRole.MUTED), (f"type :approve, or send the file to {others}", TextRole.ACCENT)


def _quorum_values_text(by_service: Mapping[str, int | None]) -> str:
    needs = (
        f"{value or 'not the same on all HSMs'} for {_SERVICE_WORDS.get(service, service)}"
        for service, value in by_service.items()
        if value != 0
    )
    return ", ".join(needs) or "none: one admin can make any change"


CREATE = form_command("create_user", "create a user on all HSMs", "user", "create")._replace(key="plus", label="create")
DELETE = form_command("delete_user", "delete this user from all HSMs", "user", "delete")._replace(
    key="ctrl+d", label="delete"
)
PASSWORD = form_command(
    "password",
    "change or rotate this user's password on all HSMs",
    "user",
    "change-password",
    label="change password",
    key="P",
)
_USER_COMMANDS = (
    CREATE,
    PASSWORD,
    form_command("unlock", "unlock this user by setting a password", "user", "unlock"),
    form_command("repair", "make this user equal on all HSMs", "user", "repair"),
    form_command("replicate_user", "create this user on the HSMs that lack it", "user", "replicate", label="replicate"),
    form_command("enable_mfa", "make this user log in with a key, too", "user", "mfa", "enrol", label="enable MFA"),
    form_command(
        "disable_mfa", "let this user log in with a password alone", "user", "mfa", "remove", label="disable MFA"
    ),
    DELETE,
    FAILED_LOGINS,
    RESET_LOGIN,
    UiCommand(
        name="bundle", label="show approval file", help="show what a file asks approval for", takes=ArgumentKind.PATH
    ),
    APPROVE,
    form_command("register", "make this admin an approver", "quorum", "register", label="register approver"),
    form_command("set_quorum", "set how many approvals a service needs", "quorum", "set"),
    form_command(
        "drop_tokens",
        "delete open quorum tokens; they must be requested again",
        "quorum",
        "delete",
        label="delete quorum tokens",
    ),
)
_ABOUT_SELECTED_USER = {("user", verb) for verb in ("change-password", "unlock", "repair", "replicate", "delete")} | {
    ("user", "mfa", "enrol"),
    ("user", "mfa", "remove"),
    ("quorum", "register"),
}
"""Commands about the selected user."""
_DEFECT_TEXTS = {
    UserDefect.ROLE: ("role differs", "Has another role on some HSMs, so logins can fail."),
    UserDefect.COVERAGE: (
        "not on every HSM",
        "Logins fail on the HSMs that lack this user. Users are not synchronized.",
    ),
    UserDefect.LOCKED: ("locked", "Cannot log in until an admin sets a new password."),
    UserDefect.LOCKED_SOMEWHERE: ("locked on some HSMs", "Logins fail there until an admin sets a new password."),
    UserDefect.MFA: ("MFA differs", "MFA is not the same on every HSM, so logins can fail."),
    UserDefect.QUORUM: ("approver key differs", "Approvals can fail until this admin registers again."),
    UserDefect.UNKNOWN: ("state unknown", "cloudhsm-cli did not report its role, lock or coverage."),
}
"""For each defect of a user, a short name and a sentence about its effect."""
_USER_OPCODES = frozenset(
    {
        "CN_LOGIN",
        "CN_CREATE_USER",
        "CN_CREATE_CO",
        "CN_DELETE_USER",
        "CN_CHANGE_PSWD",
        "CN_SET_M_VALUE",
        "CN_APPROVE_TOKEN",
    }
)
_EVENT_TITLE_WIDTH = 44
_ROLE_DESCRIPTIONS = {
    "admin": "Creates users and sets passwords and quorum values. Cannot use keys.",
    "crypto-user": "Creates, uses and shares keys. Cannot manage users.",
    "unactivated-admin": "Becomes the first admin when the cluster is activated.",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class UserListing:
    """Users and quorum as one client host reports them."""

    users: Users
    quorum: QuorumState
    at: datetime
    epoch: int
    """The session's epoch when the read began. If it differs now, a change has outdated the listing."""


class UserScreen(ClusterBaseScreen):
    """The list of users."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *_USER_COMMANDS, CHECK)
    reload_seconds = 120.0
    own: OwnData[UserListing]
    """Reads the users and the quorum in the background. Its `value` is the last listing, and its `error` says why the
    last read failed. It calls `show` after each successful read, and `judge` for the lines of the banner."""

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._bundle_path = ""
        self._bundle: ApprovalBundle | None = None
        """What that file asks approval for."""
        self._quorum = Detail()
        self._activity = Detail()
        name: TableColumn[HsmUser] = TableColumn(
            heading=("USER",), text=lambda user: user.name, draw=self._name_cell, width=16, grows=True
        )
        self.users: Table[HsmUser] = Table((name, *_COLUMNS), lambda user: (user.name, user.role), id="users")
        self.users.lists_targets = True
        self.own = OwnData(
            self,
            "the users with cloudhsm-cli",
            self._read_users_and_quorum,
            show=lambda listing: self._show_users(listing.users),
            judge=self._verdict,
        )
        super().__init__(session, cluster, self.users)

    @property
    def reloads_by_itself(self) -> bool:
        """Whether to reload periodically. A refused login or a missing password stops that."""
        return not isinstance(self.own.error, Denied | UsageError)

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer."""
        commands = (CREATE, PASSWORD._replace(label="password"), DELETE, DESCRIBE, FILTER)
        if self.selected_fix:
            return FIX, *commands
        return commands

    @property
    def selected_fix(self) -> Fix:
        """Return the next step that the key `f` opens."""
        user = self.users.current
        if host_fix := missing_host_fix(self):
            return host_fix
        if user and (problem := self._problem_of(user)):
            return problem.next_step
        if user is None or user.healthy:
            return super().selected_fix
        return Fix(command=user.troubles[0].repair(user.name))  # its problem could not be stored

    @property
    def selected_id(self) -> str | None:
        """Return the name of the selected user."""
        return self.users.current.name if self.users.current else None

    def body(self) -> ComposeResult:
        """Lay out the verdict, the users, and below them the selected one beside the quorum."""
        self.list_panel.entitle("Users")
        self._quorum.draw(self._wrapped_quorum)
        yield from (self.verdict, self.list_panel)
        yield Area(self.detail_panel, Panel("Quorum", self._quorum, id="quorum"), id="below")
        yield Panel("Logins and changes of users, last 24 h (UTC)", self._activity, note="audit log", id="activity")

    def show(self) -> None:
        """Take the users from a newer check, and redraw their symbols, which depend on the known problems."""
        check = self.check.current
        if self.own.value and (listing := _as_checked(self.own.value, check)):
            self.own.take(listing, listing.at)
        self.users.redraw()

    def _show_users(self, users: Users) -> None:
        self.users.show(sorted(users.users, key=lambda user: (user.healthy, user.role, user.name)))
        self.users.point_out_new_rows()

    def _problem_of(self, user: HsmUser) -> Problem | None:
        return next(filter(user_subject(user.name), self.known_problems.problems), None)

    def _name_cell(self, user: HsmUser) -> Spans:
        mark = sign_of(user_subject(user.name), self.known_problems, user.mark)
        return sign(mark), (f" {user.name}", TextRole.PLAIN)

    def update_header(self) -> None:
        """Update the progress of changes and the countdown of open approvals."""
        super().update_header()
        if self.on_top:
            self._quorum.update()

    def describe(self, width: int) -> Description | None:
        """Describe all details of the selected user and the quorum, or the error."""
        user = self.users.current
        if user is None:
            return super().describe(width)
        return user.name, [*self._detail(Size(width, 0)), heading("Quorum"), *self._quorum_pane_lines()]

    def form_values(self, form: Form) -> FieldValues | None:
        """Fill in the cluster, the selected user, and the approval file."""
        values = dict(super().form_values(form) or {})
        if form.path in _ABOUT_SELECTED_USER and form.field("name") and self.selected_id:
            values["name"] = (self.selected_id,)
        if form.path == ("quorum", "sign") and self._bundle_path:
            values["bundle"] = (self._bundle_path,)
        return values

    def arguments(self, takes: ArgumentKind) -> Sequence[str]:
        """Offer the listed users for completion, too."""
        if takes is ArgumentKind.USER:
            return sorted({user.name for user in self.users.rows.items})
        return super().arguments(takes)

    def form_subject(self, form: Form) -> Sequence[Spans]:
        """Name the user to change, or what is to be approved."""
        if form.path == ("quorum", "sign") and self._bundle:
            return [((f"  {self._bundle.asked_by} asks: {self._bundle.says}", TextRole.STRONG),)]
        if form.path in _ABOUT_SELECTED_USER and form.field("name") and self.selected_id:
            return [((f"  {self.selected_id}", TextRole.STRONG),)]
        return []

    def action_bundle(self, path: str = "") -> None:
        """Show the approval file at `path` in the quorum panel; without a path, close it.

        Only the path is stored here. Each reload reads the file again into `_bundle`, and closes it if that fails.
        """
        self._bundle_path = path
        self._bundle = None
        self.reload()

    async def _read_users_and_quorum(self) -> UserListing:
        """Read the approval file if one is open, then the users, and then the quorum. The users are shown at once."""
        connection = self.session.connection
        cluster = self.cluster
        epoch = self.session.epoch
        if not cluster.hsms:  # its users are only in a backup now
            self.forget()
        if self._bundle_path:
            try:
                self._bundle = await call(lambda: connection.use(ApprovalSigner).read(self._bundle_path))
            except HsmctlError as error:
                self._bundle_path = ""
                self._bundle = None
                self.warn(error_text(error))
            self._quorum.update()
        users, _ = await call(lambda: connection.use(UserAccounts).check(cluster))
        await self.session.read_stored(cluster)
        self._show_users(users)
        quorum = await call(lambda: connection.use(Quorums).state(cluster, users.host))
        if self.has_class("-tall"):  # a lower screen hides that panel
            self._read_activity()
        return UserListing(users=users, quorum=quorum, at=connection.clock.now(), epoch=epoch)

    def _verdict(self, listing: UserListing, width: int) -> list[Spans]:
        """Return the banner: the result for these users, unless a known problem is worse (`banner_verdict`).

        A listing from before the last change is not judged, because it is outdated.
        """
        if listing.epoch != self.session.epoch:
            return verdict_lines(Mark.PENDING, "reading", "Reading the users again after a change", width)
        return _banner_lines(listing.users, self.banner_verdict(_users_verdict(listing.users)), width)

    @work(group="activity", exclusive=True)
    async def _read_activity(self) -> None:
        read = partial(read_recent_events, self.session.connection, self.cluster.cluster_id)
        try:
            self._activity.draw(partial(_activity_lines, await call(read)))
        except HsmctlError as error:
            self._activity.draw(partial(_unread_lines, str(error)))

    def _detail(self, room: Size) -> list[Spans]:
        user = self.users.current
        if user is None:
            return []
        lines: list[Spans] = []
        for index, defect in enumerate(user.troubles):
            brief, effect = _DEFECT_TEXTS[defect]
            fix = ""
            if index == 0:
                fix = fix_title(self.selected_fix)
            lines += finding_lines(user.mark, capital(brief), effect, room.width, fix=fix)
        return [*lines, *section("", _facts(user), room.width)]

    def _wrapped_quorum(self, room: Size) -> list[Spans]:
        return [part for line in self._quorum_pane_lines() for part in wrap_spans(line, room.width)]

    def _quorum_pane_lines(self) -> Iterator[Spans]:
        """Yield the approval file, open tokens, needed approvals, and approvers."""
        listing = self.own.value
        now = self.session.connection.clock.now()
        if self._bundle is not None:
            approvers = []
            if listing:
                approvers = [admin.name for admin in listing.quorum.admins if admin.approves]
            yield from approval_file_lines(self._bundle_path, self._bundle, approvers, now)
            yield ()
        if listing is not None:
            yield from token_lines(listing.quorum.tokens, listing.at, now)
            yield from quorum_lines(listing.quorum)


def _as_checked(listing: UserListing, check: SyncCheck) -> UserListing | None:
    """Return the listing with the users and the quorum that a sync check has read; None if it has not."""
    evidence = check.coverage.evidence if check.coverage else None
    if not (evidence and evidence.users and evidence.values is not None and check.began):
        return None
    active = len(evidence.active)
    users = Users(
        cluster_id=evidence.cluster_id,
        host=evidence.host,
        active=active,
        connected=evidence.connected or 0,
        users=evidence.users,
        degraded=evidence.members - active,
    )
    admins = tuple(user for user in evidence.users if user.role == Role.ADMIN)
    tokens = None if listing.quorum.tokens is None else evidence.tokens
    quorum = replace(listing.quorum, values=evidence.values, tokens=tokens, admins=admins)
    return replace(listing, users=users, quorum=quorum, at=check.began)


def _users_verdict(users: Users) -> tuple[Mark, str, str]:
    """Return the banner's symbol, its word and its sentence for a listing."""
    mark = users.mark
    if unhealthy_users := [user for user in users.users if not user.healthy]:
        word = "failed" if mark is Mark.BAD else "unknown"
        return mark, word, f"{pluralize(len(unhealthy_users), 'user')} with problems"
    if mark is Mark.PARTIAL:
        return mark, "incomplete", "The users agree on the connected HSMs"
    return mark, "passed", f"{pluralize(len(users.users), 'user')}, the same on every HSM"


def _banner_lines(users: Users, verdict: tuple[Mark, str, str], width: int) -> list[Spans]:
    source = f"Reported by {users.host} for {connected_hsms(users.connected, users.active)}"
    if width >= 116:
        return verdict_lines(*verdict, width, source)
    return [*verdict_lines(*verdict, width), ((f" {source}", TextRole.MUTED),)]


def _activity_lines(timeline: Timeline, room: Size) -> Iterator[Spans]:
    """Show the newest events about users; a series of equal ones takes one line."""
    if unread := next((gap for gap in timeline.unread if gap.source is EventSource.AUDIT), None):
        yield from _unread_lines(str(unread.error or unread.remark), room)
    events = (event for event in reversed(timeline.happenings) if event.what in _USER_OPCODES)
    for (title, who), series in islice(groupby(events, key=lambda event: (event_title(event), event.who)), room.height):
        newest, *older = series
        mark = event_mark(newest)
        times = ""
        if older:
            times = f" ({len(older) + 1:,} times)"
        what = f" {title}{times}".ljust(_EVENT_TITLE_WIDTH), TextRole.PLAIN
        if mark:
            bullet = sign(mark)
        else:
            bullet = SPACE
        yield (
            (f" {newest.at:%m-%d %H:%M} ", TextRole.MUTED),
            bullet,
            what,
            (f" {who}", TextRole.PLAIN),
        )


def _unread_lines(why: str, room: Size) -> list[Spans]:
    return note_lines(sign(Mark.UNREADABLE), f"Could not read the audit log: {why}", room.width)


def _facts(user: HsmUser) -> Iterator[Fact]:
    if user.name == APPLIANCE:
        yield "Role", "Belongs to CloudHSM, which synchronizes keys with it."
    else:
        yield "Role", _ROLE_DESCRIPTIONS.get(user.role, user.role)
    yield "Locked", _locked_cell(user)
    yield "MFA", user.mfa or "off"
    yield "Approver", user.quorum or "no"
    coverage = "on every connected HSM" if user.coverage == FULL else user.coverage
    yield "Coverage", coverage
    yield from ((name.replace("-", " "), str(value)) for name, value in user.more.items())


def _locked_cell(user: HsmUser) -> str:
    return {"false": "no", "true": "yes"}.get(user.locked, user.locked)


def _defects_text(user: HsmUser) -> str:
    return ", ".join(_DEFECT_TEXTS[defect][0] for defect in user.troubles)


_COLUMNS: tuple[TableColumn[HsmUser], ...] = (
    TableColumn(heading=("ROLE",), text=lambda user: user.role.partition("(")[0], width=12, grows=True),
    TableColumn(heading=("MFA",), text=lambda user: user.mfa or "off", width=7, grows=True),
    TableColumn(heading=("QUORUM",), text=lambda user: user.quorum or "–", width=8, grows=True, from_width=94),
    TableColumn(heading=("LOCKED",), text=_locked_cell, width=6, grows=True, from_width=94),
    TableColumn(heading=("COVERAGE",), text=lambda user: user.coverage, width=12),
    TableColumn(heading=("STATUS",), text=_defects_text, role=TextRole.BAD, width=16, fills=True),
)
