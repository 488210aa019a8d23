"""Tests how changes are shown, confirmed, reported, interrupted and resumed on the command line."""

import io
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import Ran, hsmctl
from support.screens.operation_world import BEGUN, OTHER, with_operation
from support.world import CLUSTER, REGION, ZONES, World, lab_context

from hsmctl.aws.cluster import Hsm
from hsmctl.base.errors import ExitCode, Interrupted, Unreachable
from hsmctl.change.rules.operation import OperationState


def test_a_dry_run_prints_the_plan_and_changes_nothing(tmp_path: Path) -> None:
    world = World()
    ran = hsmctl(world, "hsm", "add", "--zone", ZONES[0], "--dry-run", folder=tmp_path)

    assert (ran.code, ran.err) == (ExitCode.OK, "")
    assert ran.out.splitlines()[0] == f"add 1 HSM to {CLUSTER} (lab) · 3 → 4 HSMs · about 6 min"
    assert "1 create an HSM in eu-central-1a" in ran.out
    assert "eu-central-1a  6 min" in ran.out
    assert (world.journal.written, len(world.plane.held[CLUSTER].hsms)) == ([], 3)
    data = hsmctl(world, "hsm", "add", "--dry-run", "-o", "json", folder=tmp_path).document["data"]
    assert "cloudhsm:CreateHsm" in data["permissions"]
    assert (data["ready"], data["destructive"]) == (True, False)


def test_a_change_reports_progress_on_standard_error_and_prints_the_new_id(tmp_path: Path) -> None:
    ran = hsmctl(World(), "hsm", "add", "-o", "name", folder=tmp_path)

    assert (ran.code, ran.out) == (ExitCode.OK, "hsm-new00000003\n")
    assert ran.err.count("\n  1 create an HSM in eu-central-1a") == 1
    assert "    hsm-new00000003 is CREATE_IN_PROGRESS" in ran.err.splitlines()


def test_a_change_ends_with_the_next_command(tmp_path: Path) -> None:
    world = World()
    lines = hsmctl(world, "hsm", "add", "--region", REGION, folder=tmp_path).out.splitlines()

    assert lines[0] == "✓ Done: Add 1 HSM to lab"
    assert lines[-1] == f"next: hsmctl status lab --region {REGION}"
    assert hsmctl(world, *lines[-1].split()[2:], folder=tmp_path).err == ""


class Broken(World):
    """A test world that raises an error, or Ctrl-C, after AWS has created an HSM."""

    def __init__(self, error: BaseException) -> None:
        super().__init__()
        self.trouble: BaseException | None = error
        create = self.plane.create_hsm

        def lost(cluster_id: str, zone: str, address: str | None = None) -> Hsm:
            made = create(cluster_id, zone, address)
            if self.trouble:
                raise self.trouble
            return made

        self.plane.create_hsm = lost  # type: ignore[method-assign]


def resumed(world: Broken, ran: Ran, folder: Path) -> Ran:
    """Resumes the change with the command that the first run printed."""
    world.trouble = None
    (line,) = [line for line in ran.err.splitlines() if "hsmctl operation resume" in line]
    words = line.partition("hsmctl ")[2].split()[:3]
    return hsmctl(world, *words, "-o", "json", folder=folder)


@pytest.mark.parametrize(
    ("error", "code"), [(KeyboardInterrupt(), ExitCode.INTERRUPTED), (Unreachable("no answer"), ExitCode.UNKNOWN)]
)
def test_an_interrupted_change_says_how_to_resume_and_resuming_creates_no_second_hsm(
    error: BaseException, code: ExitCode, tmp_path: Path
) -> None:
    world = Broken(error)
    ran = hsmctl(world, "hsm", "add", folder=tmp_path)
    assert ran.code == code
    assert hsmctl(world, "hsm", "add", folder=tmp_path).code == ExitCode.CONFLICT

    after = resumed(world, ran, tmp_path)
    assert after.code == ExitCode.OK
    assert after.document["data"]["found"]["hsm_0"] == "hsm-new00000003"
    assert len(world.plane.held[CLUSTER].hsms) == 4


def test_a_resumed_step_runs_under_the_number_with_which_it_was_listed(tmp_path: Path) -> None:
    world = Broken(Unreachable("no answer"))
    interrupted = hsmctl(world, "hsm", "add", folder=tmp_path)
    lines = resumed(world, interrupted, tmp_path).err.splitlines()

    waiting_lines = [line for line in lines if line.endswith("wait until the HSM is ACTIVE")]
    assert waiting_lines == ["  2 wait until the HSM is ACTIVE", "  step 2 of 2: wait until the HSM is ACTIVE"]


def test_ctrl_c_at_a_password_prompt_leaves_no_open_operation(tmp_path: Path) -> None:
    world = World()
    world.plane.create_hsm = raising(Interrupted("password of admin", "interrupted"))
    assert hsmctl(world, "hsm", "add", folder=tmp_path).code == ExitCode.INTERRUPTED
    assert "no open operations" in hsmctl(world, "operation", "list", folder=tmp_path).err


def raising(error: Exception) -> Callable[..., None]:
    def function(*_: object, **__: object) -> None:
        raise error

    return function


def test_operations_are_listed_shown_and_abandoned(tmp_path: Path) -> None:
    world = with_operation(World())
    listed = hsmctl(world, "operation", "list", folder=tmp_path)
    assert "open     1/2" in listed.out
    shown = hsmctl(world, "operation", "show", BEGUN[:9], folder=tmp_path)
    assert "✓ 1 create an HSM" in shown.out
    assert "▲ 2 wait until it is ACTIVE (uncertain)" in shown.out
    assert f"hsmctl operation resume {BEGUN}" in shown.out

    given_up = hsmctl(world, "operation", "abandon", BEGUN, "--reason", "by hand", "-o", "json", folder=tmp_path)
    assert given_up.document["data"]["reason"] == "by hand"
    assert "no open operations" in hsmctl(world, "operation", "list", folder=tmp_path).err
    rows = hsmctl(world, "operation", "list", "--all", "-o", "json", folder=tmp_path).document["data"]
    assert [(row["target"], row["state"]) for row in rows] == [(OTHER, OperationState.ABANDONED)]
    assert hsmctl(world, "operation", "list", "--all", folder=tmp_path).out.splitlines()[1].startswith("?")


def test_planned_steps_have_no_mark(tmp_path: Path) -> None:
    world = with_operation(World())
    del world.journal.written[3:]
    shown = hsmctl(world, "operation", "show", BEGUN, folder=tmp_path).out
    assert "✓ 1 create an HSM" in shown
    assert "\n  2 wait until it is ACTIVE\n" in shown


def test_a_cluster_without_a_working_hsm_has_the_mark_of_a_critical_status() -> None:
    world = World()
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], hsms=())
    assert hsmctl(world, "cluster", "list").out.splitlines()[1].startswith("×")


def test_a_protected_context_is_changed_only_with_a_logged_reason(tmp_path: Path) -> None:
    world, protected = World(), replace(lab_context(), protect=True)
    assert hsmctl(world, "hsm", "add", context=protected, folder=tmp_path).code == ExitCode.DENIED
    assert hsmctl(world, "hsm", "add", "--dry-run", context=protected, folder=tmp_path).code == ExitCode.OK
    broken = hsmctl(world, "hsm", "add", "--break-glass", "outage 4711", context=protected, folder=tmp_path)
    assert broken.code == ExitCode.OK
    assert world.journal.written[0]["break_glass"] == "outage 4711"


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(("typed", "code"), [("3d4e5f\n", None), ("yes\n", ExitCode.DENIED), ("", ExitCode.DENIED)])
def test_a_change_that_cannot_be_undone_is_confirmed_by_typing(
    typed: str, code: ExitCode | None, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    from hsmctl.base.errors import Denied
    from hsmctl.cli.confirmation import Confirmation

    monkeypatch.setattr(sys, "stdin", Terminal(typed))
    if code:
        with pytest.raises(Denied, match="not confirmed"):
            Confirmation("delete it", "3d4e5f", None).obtain()
    else:
        Confirmation("delete it", "3d4e5f", None).obtain()
    assert "Type 3d4e5f to confirm" in capsys.readouterr().err
