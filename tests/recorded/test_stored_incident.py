"""The open problems that an earlier version stored stay open, on each machine, until a check shows the repair."""

import json
from datetime import datetime
from pathlib import Path

import pytest
from recorded import lab_bucket, play
from recorded.play import Entry
from recorded.stored_copy import RECORDED_IN, answer, continued_since, copy_of, start_lab, stored_since

from hsmctl.app.root import run
from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import ExitCode
from hsmctl.connection import Connection

pytestmark = pytest.mark.extended

TEAM = f"HSMCTL_SHARED_STATE={lab_bucket.URL} "
MACHINES = {
    "alone": "HSMCTL_STATE_HOME=alone ",
    "ann": f"HSMCTL_STATE_HOME=ann {TEAM}",
    "bob": f"HSMCTL_STATE_HOME=bob {TEAM}",
}


def status_when_recorded(player: play.Player, name: str) -> int:
    """Run `status` on a machine whose clock shows the time of the recording, because problems age."""
    recorded = json.loads((player.folder / f"{name}-status.json").read_text())

    class StoppedClock(SystemClock):
        def now(self):
            return datetime.fromisoformat(recorded["generated_at"])

    def connect(settings, ask):
        connection = Connection(settings, ask)
        connection.clock = StoppedClock()
        return connection

    variables = Entry(f"{MACHINES[name]}hsmctl").variables
    return run(["status", "--no-reach", "-o", "json"], connect, player.environment | variables)


@pytest.mark.parametrize("folder", continued_since("0.1.0-4"))
def test_an_incident_goes_on(folder: Path, tmp_path: Path, capsys, monkeypatch) -> None:
    with copy_of(folder / "incident", tmp_path / "incident", f"{RECORDED_IN}/incident") as player:
        start_lab(player)
        monkeypatch.chdir(player.folder)
        for name, machine in MACHINES.items():
            checks = json.loads((player.folder / f"{name}-history.json").read_text())["data"]
            assert not play.missing(checks, answer(player, "sync history --since 36500d", variables=machine))
            assert status_when_recorded(player, name) == ExitCode.NO
            status = capsys.readouterr().out
            assert "User sam is missing" in status
            if name != "bob":  # a shared check names only its first problem
                assert "Key db-kek-000 is missing" in status

        if folder in stored_since("0.2.0"):
            (blocked,) = answer(player, "login status", variables=MACHINES["bob"])
            assert blocked["user"] == "sam"

        answer(player, "lab fault clear --all")
        answer(player, "client configure --all", variables=MACHINES["alone"])
        for name in ("alone", "ann"):
            answer(player, "sync check --via login", variables=MACHINES[name])
        for machine in MACHINES.values():
            _, status = player.run(Entry(f"{machine}hsmctl status --no-reach -o json"))
            assert "is missing" not in json.dumps(json.loads(status["out"])["data"]["clusters"])
