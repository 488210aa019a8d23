"""Two UIs, an exporter, a watch and fresh runners share a team's state while a password is rotated."""

import os
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta

import pytest
from support.access.vault import GuardedConsoles
from support.aws.memory_secrets import MemorySecrets
from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD
from support.status.scheduled_world import ScheduledWorld
from support.world import CLUSTER, World

from hsmctl.base.errors import PinRefused
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.base.secret_rounds import REUSE_SECONDS, new_round
from hsmctl.connection.adapters import login_gate
from hsmctl.password.passwords import Passwords
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.status.periodic_sync import PeriodicSyncChecks
from hsmctl.sync.checking.checks import KnownTarget, SyncChecks
from hsmctl.sync.commands.watch import repeat_check
from hsmctl.sync.rules.checking.request import SyncRequest
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

pytestmark = pytest.mark.extended

USER = "crypto_user"
NEW = "rotated today"
KINDS = ("file", "secretsmanager", "ssm")


class Team(ScheduledWorld):
    def stand_in(self, connection):
        super().stand_in(connection)
        connection.consoles = GuardedConsoles(self.consoles.cluster)
        connection.consoles.gate = login_gate(connection, connection.breaker)

    def connect(self, machine):
        return self.hsmctl(self.context, folder=self.folder / machine)

    async def start(self, kind):
        secrets = MemorySecrets()
        self.aws.client = lambda *_: secrets
        where = str(self.folder / "pin") if kind == "file" else "/hsm/pin"
        self.context = replace(self.context, password=Source(SourceKind(kind), (where,)))
        self.share_state()
        self.storage = self.connect("desk").use(Passwords).storage(f"{kind}:{where}", USER)
        self.storage.put(Secret(ADMIN_PASSWORD))
        self.uis = [await self.open_ui(name) for name in ("ann", "bob")]
        self.exporter = self.connect("exporter").use(PeriodicSyncChecks)
        watcher = self.connect("watcher")
        target = KnownTarget(watcher, self.plane.held[CLUSTER])
        self.watch = repeat_check(lambda: watcher.use(SyncChecks).check(target, SyncRequest()), self.clock, every=0)
        await self.assert_round_passes()

    async def open_ui(self, machine):
        ui = ContextSession(self.connect(machine), lambda _: None)
        await ui.look()
        return ui

    async def round(self):
        """Let each of the five check once, and return how many logins reached the HSMs."""
        self.consoles.cluster.attempts.clear()
        for ui in self.uis:
            await ui.check(self.plane.held[CLUSTER])
        list(self.exporter.run_due(timedelta(0), self.clock.monotonic() + 600))
        self.watched, _ = next(self.watch)
        self.runner = self.run("sync", "check", "--require-keys")
        return len(self.consoles.cluster.attempts)

    async def assert_round_passes(self):
        failures = self.failures
        assert await self.round() == 5
        assert self.failures <= failures
        assert not any(ui.fleet.check(self.plane.held[CLUSTER]).needs_operator for ui in self.uis)
        assert self.watched.exit_code == 0
        assert self.runner.code == 0, self.runner.out
        assert self.run("login", "status", "-o", "name").out == ""

    @property
    def failures(self):
        return sum(users[USER].failures for users in self.consoles.cluster.users.values())

    def change_on_hsms(self):
        for users in self.consoles.cluster.users.values():
            users[USER] = replace(users[USER], password=NEW)


@pytest.fixture
def team(tmp_path):
    return Team.at(tmp_path)


@pytest.mark.sample(law=5, cases=["file"])
@pytest.mark.parametrize("kind", KINDS)
async def test_a_rotation_between_rounds_costs_no_failed_login(team, kind):
    await team.start(kind)
    assert team.run("user", "change-password", USER).code == 0
    await team.assert_round_passes()
    assert not any(b'"refused": {"' in body for body, *_ in team.bucket.objects.values())


@pytest.mark.parametrize("kind", KINDS)
async def test_a_rotation_during_a_round_costs_the_team_one_login_and_needs_no_reset(team, kind):
    await team.start(kind)
    team.change_on_hsms()
    assert await team.round() == 1
    assert await team.round() == 0
    team.storage.replace(Secret(NEW))
    await team.assert_round_passes()


def unattended_rounds(team, front_end):
    connection = team.connect(front_end)
    if front_end == "watch":
        target = KnownTarget(connection, team.plane.held[CLUSTER])
        yield from repeat_check(lambda: connection.use(SyncChecks).check(target, SyncRequest()), team.clock, every=60)
    while True:
        yield list(connection.use(PeriodicSyncChecks).run_due(timedelta(0), team.clock.monotonic() + 600))


@pytest.mark.parametrize("front_end", ["watch", "exporter"])
def test_a_source_that_may_ask_is_read_again_only_after_a_refusal(team, front_end):
    dialogs = team.folder / "dialogs"
    command = ("sh", "-c", 'echo opened >>"$0"; cat "$1"', str(dialogs), str(team.password))
    team.context = replace(team.context, password=Source(SourceKind.COMMAND, command))
    rounds = unattended_rounds(team, front_end)
    next(rounds)
    next(rounds)
    assert dialogs.read_text() == "opened\n"
    team.change_on_hsms()
    team.password.write_text(NEW)
    next(rounds)
    team.consoles.cluster.attempts.clear()
    next(rounds)
    assert team.consoles.cluster.attempts == [USER]
    assert dialogs.read_text() == "opened\n" * 2


@pytest.mark.parametrize("command", [("printenv", "PIN"), ("/bin/cat", "pin")])
def test_reading_a_variable_or_a_file_opens_no_dialog(command):
    assert not Source(SourceKind.COMMAND, command).may_ask


async def test_the_ui_keeps_checking_after_a_stored_password_was_refused(team):
    ui = await team.open_ui("ann")
    team.change_on_hsms()
    await ui.check_everything(team.plane.held[CLUSTER])
    team.clock.sleep(3600)
    assert ui.clusters_due_for_full_check(None)


@pytest.mark.parametrize(("program", "is_repeated"), [("cat", True), ("head", False)])
async def test_the_ui_does_not_run_a_password_command_by_itself(team, program, is_repeated):
    team.context = replace(team.context, password=Source(SourceKind.COMMAND, (program, str(team.password))))
    ui = await team.open_ui("ann")
    await ui.check_everything(team.plane.held[CLUSTER])
    team.clock.sleep(3600)
    assert bool(ui.clusters_due_for_full_check(None)) is is_repeated


@pytest.mark.parametrize(("program", "later"), [("cat", NEW), ("head", ADMIN_PASSWORD)])
def test_a_long_round_reads_again_only_what_cannot_ask(team, program, later):
    team.context = replace(team.context, password=Source(SourceKind.COMMAND, (program, str(team.password))))
    logins = team.connect("desk").logins
    first = logins.get(CLUSTER)
    team.password.write_text(NEW)
    assert logins.get(CLUSTER) == first
    team.clock.sleep(REUSE_SECONDS)
    assert logins.get(CLUSTER).password == Secret(later)
    with new_round():
        assert logins.get(CLUSTER).password == Secret(NEW)


def test_a_pipe_is_read_once_for_all_rounds(team):
    reader, writer = os.pipe()
    os.write(writer, NEW.encode())
    os.close(writer)
    team.context = replace(team.context, password=Source(SourceKind.FILE, (f"/dev/fd/{reader}",)))
    logins = team.connect("desk").logins
    for _ in range(2):
        with new_round():
            assert logins.get(CLUSTER).password == Secret(NEW)
    os.close(reader)


def test_a_typed_password_is_kept_until_hsmctl_sets_another(tmp_path):
    typed = iter(map(Secret, (ADMIN_PASSWORD, NEW)))
    logins = World().hsmctl(folder=tmp_path, ask=lambda _: next(typed)).logins
    first = logins.get(CLUSTER)
    logins.note_password_set(CLUSTER, Login("other", Secret(NEW)))
    with new_round():
        assert logins.get(CLUSTER) == first
    logins.note_password_set(CLUSTER, Login(USER, Secret(NEW)))
    assert logins.get(CLUSTER).password == Secret(NEW)


def test_the_check_and_the_status_quote_an_unknown_message_and_their_advice_works(team):
    login = Login(USER, Secret(ADMIN_PASSWORD))
    with suppress(PinRefused), team.connect("").breaker.gate(Replica(name="app1", cluster_id=CLUSTER), login, 60):
        raise PinRefused("login", unknown_message="E4711")
    for command in (("sync", "check"), ("status",)):
        ran = team.run(*command)
        assert "E4711" in ran.out
        assert f"login reset {USER}" in ran.out + ran.err
    team.run("login", "reset", USER)
    assert team.run("sync", "check", "--require-keys").code == 0


def test_a_refusal_ends_when_its_user_is_only_counted(team):
    team.outdate_password()
    team.run("sync", "check")
    assert "refused" in team.run("status").out
    counting = replace(team.context, user="", password=None, count_only_users=(USER,))
    assert "refused" not in hsmctl(team, "status", context=counting, folder=team.folder).out
