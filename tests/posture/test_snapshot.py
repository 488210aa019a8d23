"""Snapshots have all that matters and no secret; a diff names each change, worst first, and who made it."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import Ran, hsmctl
from support.world import CLUSTER, HSMS, World

from hsmctl.base.errors import Denied, ExitCode
from hsmctl.posture.rules.identity import PolicyStatement

EVERYTHING = (PolicyStatement(allows=True, actions=("*",)),)


def posture(here: World, folder: Path, *words: str) -> Ran:
    return hsmctl(here, "posture", *words, folder=folder)


def test_nothing_has_changed_right_after_a_snapshot(tmp_path: Path) -> None:
    here = World()
    posture(here, tmp_path, "snapshot", "--baseline")
    ran = posture(here, tmp_path, "diff")
    assert "Did not compare keys" in ran.out
    assert "nothing has changed in the settings since 2026-11-23" in ran.out


def test_changes_are_shown_worst_first(tmp_path: Path) -> None:
    here = World()
    posture(here, tmp_path, "snapshot", "--baseline")
    here.plane.held[CLUSTER] = replace(here.plane.held[CLUSTER], hsms=here.plane.held[CLUSTER].hsms[:2])
    here.account.policies["user/dev"] = EVERYTHING
    here.account.trail = replace(here.account.trail, is_logging=False)
    ran = posture(here, tmp_path, "diff", "-o", "json")
    found = [(each["severity"], each["word"], each["name"]) for each in ran.document["data"]["changes"]]
    assert ran.code == ExitCode.NO
    assert found == [("critical", "changed", "all"), ("high", "removed", HSMS[2]), ("high", "added", "user/dev")]
    assert "records: yes → no" in posture(here, tmp_path, "diff").out


def test_what_could_not_be_read_has_not_been_deleted(tmp_path: Path) -> None:
    here = World()
    here.account.policies["user/dev"] = EVERYTHING
    posture(here, tmp_path, "snapshot", "--baseline")
    here.account.iam_error = Denied("iam:GetAccountAuthorizationDetails denied", "no policy", "")
    ran = posture(here, tmp_path, "diff")
    assert "nothing has changed" in ran.out
    assert "not compared: IAM principal of 111122223333" in ran.out


def test_two_files_are_compared_without_aws(tmp_path: Path) -> None:
    here = World()
    old, new = tmp_path / "old.json", tmp_path / "new.json"
    posture(here, tmp_path, "snapshot", "--out", str(old))
    here.account.policies["user/dev"] = EVERYTHING
    posture(here, tmp_path, "snapshot", "--out", str(new))
    saved = old.read_text()
    old.write_text("\ufeff" + saved.replace("\n", "\r\n"))  # as an editor on Windows saves it
    ran = posture(here, tmp_path, "diff", str(old), str(new), "-o", "nagios")
    assert "IAM principal user/dev added" in ran.out


@pytest.mark.parametrize(
    ("text", "why"),
    [("{}", "not a snapshot"), ("no JSON", "not a snapshot"), ('{"schema": "hsmctl/status@1"}', "status@1")],
)
def test_another_file_is_refused_with_the_reason(text: str, why: str, tmp_path: Path) -> None:
    (tmp_path / "old.json").write_text(text)
    ran = posture(World(), tmp_path, "diff", str(tmp_path / "old.json"))
    assert ran.code == ExitCode.USAGE
    assert why in ran.err


def test_without_a_baseline_the_next_step_is_named(tmp_path: Path) -> None:
    ran = posture(World(), tmp_path, "diff")
    assert ran.code == ExitCode.CONFLICT
    assert "hsmctl posture snapshot --baseline" in ran.err


def test_a_snapshot_has_no_key_and_no_certificate(tmp_path: Path) -> None:
    posture(World(), tmp_path, "snapshot", "--out", str(tmp_path / "now.json"))
    text = (tmp_path / "now.json").read_text()
    assert "db-kek" not in text
    assert "BEGIN" not in text
    assert json.loads(text)["data"]["objects"]
