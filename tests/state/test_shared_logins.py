"""Runners without a state folder spend one login in all on an outdated password."""

import json
import logging
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.state.team_world import SHARED, TeamWorld
from support.world import CLUSTER

from hsmctl.base.errors import LoginBlocked, PinRefused, TimedOut, Unreachable
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.connection.adapters import login_gate
from hsmctl.token.io.pin_breaker import FRESH_SECONDS
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

pytestmark = pytest.mark.extended

FILE = Source(SourceKind.FILE, ("/run/pin",))
SECRET = Source(SourceKind.SECRETS_MANAGER, ("hsm/ops",))


class Team(TeamWorld):
    context = SHARED
    is_admin = False

    def gate(self, machine, password, source=FILE, version=""):
        connection = self.hsmctl(self.context, folder=self.folder / machine)
        secret = Secret(password)
        secret.source = source
        secret.version = version
        gate = login_gate(connection, connection.breaker)
        return gate(
            Replica(name="app1", cluster_id=CLUSTER), Login("ops", secret, self.is_admin), self.clock.monotonic() + 10
        )

    def log_in(self, machine, password="stale", *source):
        try:
            with self.gate(machine, password, *source):
                if password != "current":
                    raise PinRefused("user ops")  # noqa: TRY301 - the gate must see it
        except LoginBlocked:
            return "blocked"
        except PinRefused:
            return "refused"
        return "accepted"

    def run(self, *words):
        return hsmctl(self, *words, folder=self.folder / "desk")


@pytest.fixture
def team(tmp_path):
    team = Team()
    team.folder = tmp_path
    return team


@pytest.mark.parametrize("next_machine", ["a", "new"])
def test_one_reset_allows_the_whole_team_one_more_login(team, next_machine):
    assert [team.log_in(machine) for machine in "abca"] == ["refused", "blocked", "blocked", "blocked"]
    assert "file:/run/pin" in team.run("login", "status").out
    assert team.run("login", "reset", "ops").code == 0
    assert [team.log_in(machine) for machine in (next_machine, "a", "b")] == ["refused", "blocked", "blocked"]


def test_an_unlock_knows_that_another_machine_was_refused(team):
    password = team.folder / "ops"
    password.write_text("stale password")
    password.chmod(0o600)
    source = Source(SourceKind.FILE, (str(password),))
    context = replace(SHARED, passwords={**SHARED.passwords, "ops": source})
    for users in team.consoles.cluster.users.values():
        users["ops"] = replace(users["crypto_user"], failures=5)

    def confirmation():
        words = ("user", "unlock", "ops", "--dry-run", "-o", "json")
        return hsmctl(team, *words, context=context, folder=team.folder / "desk").document["data"]["confirmation"]

    assert confirmation() is None
    assert team.log_in("a", "stale password", source) == "refused"
    assert confirmation() == CLUSTER[-6:]


def test_a_new_version_and_another_source_are_not_blocked(team):
    assert team.log_in("a", "stale", SECRET, "v1") == "refused"
    assert team.log_in("b", "stale", SECRET, "v1") == "blocked"
    assert team.log_in("c", "current", FILE) == "accepted"
    assert team.log_in("d", "current", SECRET, "v2") == "accepted"
    assert team.log_in("a", "stale", SECRET, "v1") == "blocked"


def test_a_refusal_blocks_only_its_value_and_outlasts_logins_with_another(team):
    assert team.log_in("laptop", "current") == "accepted"
    assert team.log_in("colleague") == "refused"
    assert team.log_in("runner", "current") == "accepted"
    assert team.log_in("colleague", "current") == "accepted"
    assert "file:/run/pin" not in team.run("login", "status").out
    assert [team.log_in(machine) for machine in ("laptop", "colleague", "new")] == ["blocked"] * 3


def test_a_password_that_hsmctl_sets_is_unblocked_for_the_team(team):
    assert team.log_in("a") == "refused"
    team.hsmctl(folder=team.folder / "desk").logins.note_password_set(CLUSTER, Login("ops", Secret("stale")))
    with team.gate("a", "stale"):
        assert "ops" not in team.run("login", "status").out


def test_a_refusal_by_an_earlier_release_blocks_new_machines_until_the_source_has_worked(team):
    assert team.log_in("laptop", "current") == "accepted"
    (key,) = team.bucket.objects
    earlier = {"cluster": CLUSTER, "user": "ops", "source": "file:/run/pin", "version": "", "result": "refused"}
    team.bucket.overwrite(key, json.dumps(earlier).encode())
    assert [team.log_in(machine, "current") for machine in ("new", "laptop", "new")] == ["blocked", *["accepted"] * 2]


@pytest.mark.parametrize("machine", ["a", "new"])
def test_every_answer_quotes_an_unknown_message_and_offers_a_reset(team, machine):
    with pytest.raises(PinRefused), team.gate("a", "current"):
        raise PinRefused("user ops", unknown_message="Error 4711")
    with pytest.raises(LoginBlocked, match="Error 4711") as blocked, team.gate(machine, "current"):
        pass
    assert "login reset ops" in blocked.value.hint
    assert "Error 4711" in team.run("login", "status").err


def test_a_machine_on_which_the_password_has_worked_waits_half_its_time_for_another(team):
    assert team.log_in("laptop", "current") == "accepted"
    team.clock.sleep(FRESH_SECONDS)
    with team.gate("hanging", "current"):
        assert team.log_in("laptop", "current") == "accepted"
    assert team.clock.monotonic() == pytest.approx(FRESH_SECONDS + 5, abs=0.5)


def test_runners_at_the_same_time_wait_for_the_first_answer_but_not_for_ever(team):
    with team.gate("killed", "stale"):
        with pytest.raises(Unreachable, match="no answer yet"):
            team.log_in("b")
        team.clock.sleep(30)
        assert team.log_in("c") == "refused"
    assert team.log_in("d") == "blocked"


def test_runners_take_turns_again_when_the_last_accepted_login_is_old(team):
    assert team.log_in("a", "current") == "accepted"
    with team.gate("b", "current"):
        assert team.log_in("c", "current") == "accepted"
    team.clock.sleep(FRESH_SECONDS)
    with team.gate("d", "stale"), pytest.raises(Unreachable, match="no answer yet"):
        team.log_in("e")


def test_a_login_without_an_answer_blocks_nobody(team):
    with pytest.raises(Unreachable), team.gate("a", "current"):
        raise Unreachable("app1")
    assert team.log_in("b", "current") == "accepted"


def test_only_a_short_checksum_of_a_refused_password_is_shared_and_a_viewer_may_write_it(team):
    team.log_in("a", "typed", None)
    team.log_in("a", "stale", Source(SourceKind.COMMAND, ("echo", "stale")))
    ((key, (body, *_)),) = team.bucket.objects.items()
    assert key.startswith("checks/")
    shared = {"cluster": CLUSTER, "user": "ops", "source": "command:echo", "version": "", "result": "refused", "id": ""}
    document = json.loads(body)
    assert [len(checksum) for checksum in document.pop("refused")] == [3]
    assert document | {"id": ""} == shared | {"has_worked": False, "unanswered": 0}


def test_more_refusals_of_a_password_reveal_no_more_of_it(team):
    team.log_in("a")
    team.log_in("b", "stale", Source(SourceKind.FILE, ("/run/copy",)))
    first, second = (json.loads(body)["refused"] for body, *_ in team.bucket.objects.values())
    assert first == second


def test_a_password_that_has_worked_waits_only_once_for_a_silent_bucket(team):
    connection = team.hsmctl(team.context, folder=team.folder)
    gate = login_gate(connection, connection.breaker)
    replica = Replica(name="app1", cluster_id=CLUSTER)
    login = Login("ops", Secret("current"))
    login.password.source = FILE

    def time_out(_):
        team.clock.sleep(10)
        raise Unreachable("s3", "timed out")

    with gate(replica, login, 30):
        team.bucket.get = time_out
    with gate(replica, login, 30):
        assert team.clock.monotonic() == 10


def test_a_file_beside_the_configuration_is_one_source_in_every_workspace(team, monkeypatch):
    results = []
    for job in "ab":
        monkeypatch.setenv("HSMCTL_CONFIG", f"/builds/{job}/config.toml")
        results.append(team.log_in(job, "stale", Source(SourceKind.FILE, (f"/builds/{job}/pin",))))
    assert results == ["refused", "blocked"]


@pytest.mark.parametrize("state", [None, SHARED.state])
def test_a_refusal_that_is_not_shared_says_what_that_risks(team, state, caplog):
    team.context = replace(SHARED, state=state)
    team.bucket.down = True
    logger = logging.getLogger("hsmctl")
    logger.addHandler(caplog.handler)
    try:
        assert [team.log_in("a"), team.log_in("a")] == ["refused", "blocked"]
    finally:
        logger.removeHandler(caplog.handler)
    assert "five failed logins lock the user" in caplog.text


def test_a_slow_moment_of_the_bucket_costs_no_second_login(team):
    timeouts = [Unreachable("s3", "timed out")] * 2

    def time_out(_):
        if timeouts:
            raise timeouts.pop()

    team.bucket.before_put = time_out
    assert [team.log_in("a"), team.log_in("b")] == ["refused", "blocked"]


def refused_values(team):
    return [value for body, *_ in team.bucket.objects.values() for value in json.loads(body)["refused"]]


def test_an_admins_refusal_blocks_the_whole_source_and_reveals_nothing(team):
    team.is_admin = True
    assert team.log_in("laptop", "current") == "accepted"
    assert team.log_in("a") == "refused"
    assert refused_values(team) == [""]
    assert [team.log_in(machine) for machine in ("a", "laptop", "new")] == ["blocked"] * 3
    team.run("login", "reset", "ops")
    assert team.log_in("laptop", "current") == "accepted"


def test_only_the_machine_that_was_refused_tries_an_admins_corrected_password(team):
    team.is_admin = True
    team.log_in("a")
    assert [team.log_in("a", "current") for _ in range(3)] == ["accepted"] * 3
    assert team.log_in("b") == "blocked"
    assert "file:/run/pin" in team.run("login", "status").out
    team.run("login", "reset", "ops")
    team.log_in("a", "current")
    assert [team.log_in(machine, "replaced") for machine in "ba"] == ["refused", "blocked"]


def test_an_admins_password_in_aws_is_known_by_its_version(team):
    team.is_admin = True
    assert [team.log_in(machine, "stale", SECRET, "123") for machine in "ab"] == ["refused", "blocked"]
    assert team.log_in("b", "current", SECRET, "124") == "accepted"


@pytest.mark.parametrize("source", [(SECRET, "v1"), (None,)], ids=["stored", "typed"])
def test_the_checksums_of_an_admin_become_refusals_of_their_sources(team, source):
    team.log_in("earlier release")
    team.is_admin = True
    assert team.log_in("a", "current", *source) == "accepted"
    assert refused_values(team) == [""]
    assert team.log_in("b") == "blocked"


@pytest.mark.parametrize("option", [(), ("--sink", "file:pin")])
def test_runners_that_make_sure_of_a_user_share_one_refusal(team, option, monkeypatch):
    monkeypatch.chdir(team.folder)
    (team.folder / "pin").touch(0o600)
    (team.folder / "pin").write_text("stale password")
    (team.folder / "link").symlink_to(team.folder)
    source = Source(SourceKind.FILE, (str(team.folder / "link" / "pin"),))
    context = SHARED if option else replace(SHARED, passwords={"ops": source})
    hsms = team.consoles.cluster
    hsms.each(lambda users: users.update(ops=users["crypto_user"]))
    for runner in "abc":
        connection = team.hsmctl(context, folder=team.folder / runner)
        hsms.gate = login_gate(connection, connection.breaker)
        words = ("user", "create", "ops", "--role", "crypto-user", "--if-missing", *option)
        assert "was refused" in hsmctl(team, *words, context=context, folder=team.folder / runner).err
    assert "login reset ops" in hsmctl(team, *words, context=context, folder=team.folder / "c").err
    assert hsms.attempts == ["ops"]
    assert option or team.log_in("check", "stale password", source) == "blocked"


def is_sent_without_answer(team, machine):
    team.clock.sleep(60)
    is_sent = False
    with pytest.raises(Unreachable), team.gate(machine, "current"):  # noqa: PT012 - the gate may raise first
        is_sent = True
        raise TimedOut("login")
    return is_sent


def test_fresh_runners_together_send_three_logins_without_an_answer(team):
    assert [is_sent_without_answer(team, machine) for machine in "abcde"] == [True] * 3 + [False] * 2
    assert "got no answer" in team.run("login", "status").err
    assert team.run("login", "reset", "ops").code == 0
    assert team.log_in("f", "current") == "accepted"


def test_a_password_that_the_team_has_seen_accepted_never_waits(team):
    assert team.log_in("a", "current") == "accepted"
    assert all(is_sent_without_answer(team, "b") for _ in range(6))
