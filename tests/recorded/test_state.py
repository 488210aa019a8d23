"""What was stored opens: the state folder, the configuration and the lab of an earlier version."""

import json
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hsmctl.screens.state.preferences import PreferencesFile
from recorded import lab_bucket, play
from recorded.play import Entry, Player
from support.command_run import hsmctl
from support.integration.service_world import HostFile, MemoryServiceHost
from support.world import World

from hsmctl.integration.io.shell_host import ServiceHosts

STORED = [Path(__file__).parents[1] / "data" / "state" / release for release in reversed(play.RELEASES)]
"""Newest first, so that tests of only the newer ones share their copies."""
MEMBER = f"HSMCTL_STATE_HOME=member HSMCTL_SHARED_STATE={lab_bucket.URL} "
since_5f2128f = pytest.mark.parametrize("stored", STORED[:-1], indirect=True, ids=lambda path: path.name)


@pytest.fixture(scope="module", params=STORED, ids=lambda path: path.name)
def stored(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Player]:
    """A player in a private copy of the folder."""
    folder = tmp_path_factory.mktemp("stored") / request.param.name
    shutil.copytree(request.param, folder)
    for path in (folder, *folder.rglob("*")):
        path.chmod(0o700 if path.is_dir() else 0o600)  # a checkout has other modes
    subprocess.run(["tar", "-xzf", "lab.tar.gz", "--no-same-owner"], cwd=folder, check=True)
    with play.player(folder, files=None) as player:
        yield player


def answer(player: Player, words: str, code: int = 0, variables: str = "") -> Any:
    """The data of a command's answer."""
    entry, ran = player.run(Entry(f"{variables}hsmctl {words} -o json"))
    assert entry.ended.startswith(f"exit {code},"), ran["out"] + ran["err"]
    return json.loads(ran["out"])["data"]


def start_lab(player: Player) -> None:
    """Start the stored lab; the lab of another test can have its network for some minutes."""
    until = time.monotonic() + 600
    while "is in use" in (ran := player.run(Entry("hsmctl lab up"))[1])["err"] and time.monotonic() < until:
        time.sleep(5)
    assert ran["code"] == 0, ran["err"]


def test_the_configuration_is_valid_with_every_key(stored: Player) -> None:
    checked = json.loads(stored.run(Entry("hsmctl config check -o json"))[1]["out"])["data"]
    assert checked["contexts"] == ["prod", "sources", "command", "descriptor"]
    problems = [problem["why"] for problem in checked["problems"]]
    assert [why for why in problems if not re.search("there is no|No such file", why)] == []
    assert answer(stored, "-c prod config show")["price_per_hour"] == "1.60"


def test_checks_holds_and_refused_pins_are_read(stored: Player) -> None:
    assert {check["verdict"] for check in answer(stored, "sync history --since 36500d")} == {"no difference seen"}
    assert [hold["reason"] for hold in answer(stored, "sync hold list")] == ["a key is on one HSM only"]
    assert [refused["user"] for refused in answer(stored, "login status")] == ["ops_cu"]


def test_the_terminal_ui_remembers(stored: Player) -> None:
    remembered = PreferencesFile(stored.folder / "state" / "ui.json").load()
    assert (remembered.theme, remembered.every, remembered.lines[-1]) == ("nord", {"lab": 60.0}, "sync")


def test_the_lab_goes_on_with_the_operation_and_the_initialization(stored: Player) -> None:
    start_lab(stored)
    (interrupted,) = answer(stored, "operation list")
    assert (interrupted["steps_done"], interrupted["steps_total"]) == (1, 2)
    answer(stored, f"operation resume {interrupted['operation_id']}")
    assert not answer(stored, "operation list")
    assert answer(stored, "cluster init status begun")["stage"] == "verified"
    assert answer(stored, "cluster init sign begun")["stage"] == "signed"


@since_5f2128f
def test_the_journal_is_whole(stored: Player) -> None:
    verified = answer(stored, "journal verify")
    assert verified["records"]
    assert not verified["problems"]


@since_5f2128f
def test_the_manifest_is_verified_and_a_drill_takes_it(stored: Player) -> None:
    start_lab(stored)
    (manifest,) = (stored.folder / "state" / "manifests").glob("*/*.json")
    assert answer(stored, f"posture verify {manifest}")["valid"]
    answer(stored, "lab fault inject backup-taken")
    assert answer(stored, f"backup drill {manifest.parent.name} --dry-run")["ready"]


@since_5f2128f
def test_the_posture_is_compared_with_its_baseline(stored: Player) -> None:
    start_lab(stored)
    changes = answer(stored, "posture diff", 1)["changes"]
    assert [change["word"] for change in changes if change["kind"] == "cluster"] == ["added"]


@since_5f2128f
def test_a_team_goes_on_with_its_bucket(stored: Player) -> None:
    start_lab(stored)
    objects = lab_bucket.LabBucket(stored.run(Entry("hsmctl lab env"))[1]["out"]).objects()
    assert objects == {key: (stored.folder / "bucket" / key).read_bytes() for key in objects}
    newcomer = MEMBER.replace("=member", "=newcomer")
    for machine in (MEMBER, newcomer):
        assert not answer(stored, "journal verify", variables=machine)["problems"]
        (hold,) = answer(stored, "sync hold list", variables=machine)
        assert hold["reason"] == "the team is looking into it"
        assert answer(stored, "sync history --since 36500d", variables=machine)
    (interrupted,) = answer(stored, "operation list", variables=newcomer)
    stored.run(Entry(f"{newcomer}hsmctl team unlock {hold['cluster']} --reason killed"))  # unless it has expired
    answer(stored, f"operation resume {interrupted['operation_id']}", variables=newcomer)
    assert not answer(stored, "operation list", variables=MEMBER)


@pytest.mark.parametrize("folder", STORED[:-1], ids=lambda path: path.name)
def test_the_record_of_an_integration_is_shown_as_it_was(folder: Path, tmp_path: Path) -> None:
    world = HostWorld()
    record = (folder / "integration" / "integration.json").read_text()
    world.host.files["/etc/hsmctl/integrations/web/integration.json"] = HostFile(record)
    then = json.loads((folder / "integration" / "shown.json").read_text())["data"]
    now = hsmctl(world, "integration", "show", "web", "-o", "json", folder=tmp_path).document["data"]
    assert not play.missing(then, now)
    assert hsmctl(world, "integration", "remove", "web", "--dry-run", folder=tmp_path).code == 0


class HostWorld(World):
    """A world with a host in memory, because the lab's host is this machine."""

    def __init__(self) -> None:
        super().__init__()
        self.host = MemoryServiceHost()

    def hsmctl(self, *arguments, **named):
        connection = super().hsmctl(*arguments, **named)
        connection.outside[ServiceHosts] = self.host
        return connection
