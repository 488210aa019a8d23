"""What an earlier version stored of a surplus, failed tests, a replaced certificate and expiring key material."""

import json
from collections.abc import Collection, Iterator, Sequence
from datetime import UTC, datetime, timedelta

import pytest
from recorded import play
from recorded.play import Entry, Player
from recorded.stored_copy import RECORDED_IN, answer, continued_since, copy_of, start_lab, stored_since

from hsmctl.base.errors import ExitCode
from hsmctl.cluster.rules.host_tests import HostTest, connection_test
from hsmctl.cluster.rules.past_drills import PastDrill, past_drills, unresolved_failure
from hsmctl.host.rules.client_check import LIBRARY, ClientAspect
from hsmctl.state.io.history_file import SqliteHistory
from hsmctl.state.recall import recall
from hsmctl.state.rules.kms_expiries import expiries_observation, noted_at, stored_expiries
from hsmctl.state.rules.observation import Observation
from hsmctl.state.rules.open_problems import OpenProblem, unclosed_problems
from hsmctl.state.rules.roster import Roster
from hsmctl.sync.rules.removing.healed_surplus import may_have_healed
from hsmctl.sync.rules.removing.surplus import open_surpluses

pytestmark = pytest.mark.extended

without_lab = pytest.mark.parametrize("stored", stored_since("0.9.0"), indirect=True, ids=lambda path: path.name)
with_lab = pytest.mark.parametrize("stored", continued_since("0.9.0"), indirect=True)


@pytest.fixture(scope="module")
def stored(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Player]:
    """A player in a private copy of `unresolved/`, in which each machine has a state folder."""
    folder = tmp_path_factory.mktemp("stored") / "unresolved"
    with copy_of(request.param / "unresolved", folder, f"{RECORDED_IN}/unresolved") as player:
        yield player


def drills_of(player: Player) -> tuple[PastDrill, ...]:
    """The stored restore tests, newest first."""
    lines = (player.folder / "drills" / "journal.jsonl").read_text().splitlines()
    return past_drills(map(json.loads, lines))


def observations_on(player: Player, machine: str) -> Sequence[Observation]:
    history = SqliteHistory(player.folder / machine / "history.sqlite")
    cluster_id = drills_of(player)[0].cluster_id
    return recall(history, cluster_id, datetime.now(UTC)).observations


def problems_on(player: Player, machine: str) -> list[OpenProblem]:
    return unclosed_problems(observations_on(player, machine))


def failing_status(player: Player, machine: str, codes: Collection[int] = (ExitCode.NO,)) -> str:
    """What `status` says on a machine. It tests no host."""
    start_lab(player)
    _, ran = player.run(Entry(f"HSMCTL_STATE_HOME={machine} hsmctl status --no-reach"))
    assert ran["code"] in codes, ran["out"] + ran["err"]
    return ran["out"]


@without_lab
@pytest.mark.parametrize(
    ("machine", "test"),
    [("connection", connection_test("app1")), ("library", HostTest("app1", LIBRARY, ClientAspect.LIBRARY))],
    ids=["connection", "library"],
)
def test_a_failure_of_a_host_waits_for_its_own_test(stored: Player, machine: str, test: HostTest) -> None:
    findings = {problem.finding.problem_id: problem.finding for problem in problems_on(stored, machine)}
    assert findings[test.problem_id].needs_sighting
    assert findings[test.problem_id].context == "lab"


@with_lab
@pytest.mark.parametrize(
    ("machine", "says"),
    [("connection", "cloudhsm-cli cannot connect"), ("library", "the PKCS#11 library does not start")],
    ids=["connection", "library"],
)
def test_a_failed_test_of_a_host_is_shown(stored: Player, machine: str, says: str) -> None:
    """A day after the recording, the problem counts as unknown, for which `status` exits with 6."""
    assert says in failing_status(stored, machine, (ExitCode.NO, ExitCode.PARTIAL))


@without_lab
def test_a_surplus_is_read(stored: Player) -> None:
    (surplus,) = open_surpluses(problems_on(stored, "surplus")).values()
    assert "1 more key" in surplus.finding.says


@pytest.mark.parametrize("stored", stored_since("0.10.0"), indirect=True, ids=lambda path: path.name)
def test_a_surplus_beside_a_missing_key_cannot_have_healed(stored: Player) -> None:
    observations = observations_on(stored, "hidden")
    (surplus,) = open_surpluses(unclosed_problems(observations)).values()
    notes = [note for note in observations if any("beside a missing key" in name for name in note.details)]
    assert may_have_healed(surplus, Roster(), [])
    assert not may_have_healed(surplus, Roster(), notes)


@with_lab
def test_a_surplus_that_has_left_with_its_hsm_is_shown_as_a_possible_loss(stored: Player) -> None:
    (hsm_id,) = open_surpluses(problems_on(stored, "surplus"))
    assert f"A key may be lost: {hsm_id} counted more keys" in failing_status(stored, "surplus")


@without_lab
def test_the_faults_of_a_restore_test_are_read(stored: Player) -> None:
    faults = drills_of(stored)[0].faults
    assert faults.entries
    assert faults.owners == ("ops_cu",)


@without_lab
def test_a_rechecked_restore_test_is_resolved(stored: Player) -> None:
    _, passed, failed = drills_of(stored)
    assert passed.rechecked == {failed.drill_id}
    assert unresolved_failure(failed.cluster_id, [passed, failed]) is None


@with_lab
def test_a_failed_restore_test_is_shown(stored: Player) -> None:
    failed = drills_of(stored)[0]
    assert f"the restore test of {failed.backup_id} failed" in failing_status(stored, "drills")


@with_lab
def test_a_replaced_certificate_can_be_stored_again_even_after_it_has_expired(stored: Player) -> None:
    start_lab(stored)
    machine = "HSMCTL_STATE_HOME=renewal "
    (saved,) = (stored.folder / "renewal" / "replaced-certificates").iterdir()
    answer(stored, f"key cert import {saved} --key releases --replace", variables=machine)
    answer(stored, "key cert export releases --out exported.pem", variables=machine)
    assert (stored.folder / "exported.pem").read_text() == saved.read_text()


@pytest.mark.parametrize("stored", stored_since("0.12.0"), indirect=True, ids=lambda path: path.name)
def test_the_expiries_of_key_material_are_read_whole(stored: Player) -> None:
    observations = observations_on(stored, "expiry")
    expiries = stored_expiries(observations)
    recorded_at = noted_at(observations)
    assert {expiry.name: expiry.is_due(recorded_at) for expiry in expiries} == {
        "alias/archive": True,
        "alias/unused": False,
    }
    for expiry in expiries:
        assert abs(expiry.expires - recorded_at - timedelta(days=7)) < timedelta(hours=1)
        assert "archive-kek" in expiry.source
        assert expiry.source_cluster == drills_of(stored)[0].cluster_id
    rewritten = expiries_observation(expiries, recorded_at).details
    as_stored = [seen.details for seen in observations if seen.details.keys() == rewritten.keys()][-1]
    assert not play.missing(dict(as_stored), dict(rewritten))


@pytest.mark.parametrize("stored", continued_since("0.12.0"), indirect=True)
def test_expiring_key_material_is_shown_unless_it_was_dismissed(stored: Player) -> None:
    """It `expires` for a week after the recording, and has `expired` from then on."""
    status = failing_status(stored, "expiry")
    assert "key material of KMS key alias/archive expire" in status
    assert "alias/unused" not in status
