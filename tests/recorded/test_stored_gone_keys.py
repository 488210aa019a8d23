"""A key that all HSMs lack, as an earlier version stored it: gone, then lost, then dismissed."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
from recorded import play
from recorded.play import Entry, Player
from recorded.stored_copy import RECORDED_IN, answer, continued_since, copy_of, start_lab, stored_since

from hsmctl.base.errors import ExitCode
from hsmctl.base.json_encoding import json_value
from hsmctl.state.io.history_file import SqliteHistory
from hsmctl.state.recall import recall
from hsmctl.state.rules.lost_keys import ExpectedBy, dismissed_keys, lost_key_of
from hsmctl.state.rules.note_values import OwnedKeys
from hsmctl.state.rules.observation import Memory
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.rules.evidence.gone_keys import stored_keys

pytestmark = pytest.mark.extended

KEY = "db-kek-000"
without_lab = pytest.mark.parametrize("stored", stored_since("0.12.0"), indirect=True, ids=lambda path: path.name)
with_lab = pytest.mark.parametrize("stored", continued_since("0.12.0"), indirect=True)


@pytest.fixture
def stored(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Player]:
    """A player in a private copy of `gone/`, in which each machine has a state folder."""
    with copy_of(request.param / "gone", tmp_path / "gone", f"{RECORDED_IN}/gone") as player:
        yield player


def dismissal_of(player: Player) -> dict:
    """The journal's record of the dismissal."""
    return json.loads((player.folder / "dismissed" / "journal.jsonl").read_text().splitlines()[-1])


def memory_on(player: Player, machine: str) -> Memory:
    history = SqliteHistory(player.folder / machine / "history.sqlite")
    return recall(history, dismissal_of(player)["cluster"], datetime.now(UTC))


def followed_on(player: Player, machine: str) -> OwnedKeys:
    return stored_keys(memory_on(player, machine), "hsm2m.medium")


@without_lab
def test_the_listing_and_the_gone_key_are_read_whole(stored: Player) -> None:
    followed = followed_on(stored, "gone")
    (absence,) = followed.absences
    assert (absence.owner, [key.label for key in absence.keys]) == ("ops_cu", [KEY])
    assert "tls-web-001" in followed.listings["ops_cu"].lines
    observations = memory_on(stored, "gone").observations
    details = [seen.details["owned_keys"] for seen in observations if "owned_keys" in seen.details][-1]
    assert not play.missing(details, json.loads(json.dumps(json_value(followed))))


@without_lab
def test_the_lost_key_and_its_dismissal_are_read(stored: Player) -> None:
    (absence,) = followed_on(stored, "gone").absences
    (loss,) = unclosed_problems(memory_on(stored, "lost").observations)
    assert loss.finding.cause == ExpectedBy.LISTING
    assert (lost_key_of(loss.finding),) == absence.keys

    dismissal = dismissal_of(stored)
    assert tuple(dismissed_keys([dismissal], [dismissal["cluster"]], ExpectedBy.LISTING)) == absence.keys
    assert not unclosed_problems(memory_on(stored, "dismissed").observations)


@with_lab
def test_a_lost_key_is_reported_until_it_is_back_or_dismissed(stored: Player) -> None:
    start_lab(stored)
    _, lost = stored.run(Entry("HSMCTL_STATE_HOME=lost hsmctl sync check --via login"))
    assert lost["code"] == ExitCode.NO, lost["out"] + lost["err"]
    assert f"Key {KEY} of ops_cu is lost" in lost["out"]
    assert not answer(stored, "sync check --via login", variables="HSMCTL_STATE_HOME=dismissed ")["gone_keys"]

    answer(stored, "lab fault clear --all")
    for machine in ("gone", "lost"):
        assert not answer(stored, "sync check --via login", variables=f"HSMCTL_STATE_HOME={machine} ")["gone_keys"]
        assert not unclosed_problems(memory_on(stored, machine).observations)
