"""scripts/demo: the tour on a real lab, and how the script ends, with a stand-in for hsmctl."""

import os
import pty
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
STAND_IN = """
echo "$1 $2 $3 in ${HSMCTL_LAB_HOME:-own}" >> ~/calls
call="$1 $2 $(grep -c "^$1 $2" ~/calls)"
case "$call" in
    "$BREAK_AT") eval "$BREAK" ;;
    "sync check 2" | "net explain 1") exit 1 ;;
    "lab status 1") echo "${NETWORK:-null}"; exit 1 ;;
    *) echo answer ;;
esac
"""
"""Notes each call. The one that BREAK_AT names by its noun, verb and number runs the shell code in BREAK."""


class Demo:
    """A checkout that needs no installation, and is also the home folder."""

    def __init__(self, folder):
        self.folder = folder
        self.write_program("scripts/setup", "")
        self.write_program(".venv/bin/hsmctl", STAND_IN)
        shutil.copy(ROOT / "scripts/demo", folder / "scripts")

    def write_program(self, name, code):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/bin/sh\n{code}\n")
        path.chmod(0o755)

    def run(self, terminal=None, **variables):
        variables |= {name: value for name, value in os.environ.items() if name.startswith(("LD_", "HSMCTL_SOFTHSM"))}
        variables |= {"AWS_EC2_METADATA_DISABLED": "true", "AWS_ENDPOINT_URL": "http://127.0.0.1:9"}
        return subprocess.run(
            # A test run in the background ignores SIGINT, and a shell cannot trap what it inherits as ignored.
            ["env", "--default-signal", self.folder / "scripts/demo"],
            env={"HOME": str(self.folder), "PATH": os.defpath, **variables},
            stdin=terminal or subprocess.DEVNULL,
            stdout=terminal or subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
            check=False,
        )

    @property
    def calls(self):
        return (self.folder / "calls").read_text().splitlines()

    @property
    def calls_in_own_lab(self):
        return [call.removesuffix("in own").strip() for call in self.calls if call.endswith("in own")]

    @property
    def leftovers(self):
        return list((self.folder / ".local/state").iterdir())


@pytest.fixture
def demo(tmp_path):
    return Demo(tmp_path)


@pytest.fixture
def terminal():
    master, slave = pty.openpty()
    yield slave
    os.close(slave)
    os.close(master)


@pytest.mark.extended
@pytest.mark.time_limit(900)
def test_the_tour_shows_the_four_main_jobs(demo):
    demo.write_program(".venv/bin/hsmctl", f'exec "{Path(sys.executable).with_name("hsmctl")}" "$@"')
    ran = demo.run()
    assert ran.returncode == 0, ran.stdout
    assert "is ACTIVE with 3 HSMs" in ran.stdout
    assert "release is missing" in ran.stdout
    assert "Done: Replace" in ran.stdout
    assert "next: aws directconnect" in ran.stdout
    assert "the signature is valid" in ran.stdout
    assert "No differences found" in ran.stdout.splitlines()[-1]
    assert len(ran.stdout.splitlines()) <= 80
    assert demo.leftovers == []


def test_the_tour_never_uses_the_lab_that_is_selected(demo):
    assert demo.run(HSMCTL_LAB_HOME="own").returncode == 0
    assert demo.calls_in_own_lab == []


@pytest.mark.parametrize("call", ["lab up 1", "cluster up 1", "lab fault 1", "hsm replace 1", "key verify 1"])
def test_a_step_that_fails_ends_the_tour_with_its_error(demo, call):
    ran = demo.run(BREAK_AT=call, BREAK="echo the cause >&2; exit 5")
    assert ran.returncode == 1
    assert ran.stdout.splitlines()[-2] == "the cause"
    assert demo.calls[-1].startswith("lab reset")
    assert demo.leftovers == []


@pytest.mark.parametrize("call", ["sync check 2", "net explain 1"])
def test_the_tour_fails_if_a_fault_is_not_found(demo, call):
    assert demo.run(BREAK_AT=call, BREAK="exit 0").returncode == 1


def test_the_last_check_gives_the_exit_code(demo):
    assert demo.run(BREAK_AT="sync check 3", BREAK="exit 6").returncode == 6


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGINT, signal.SIGPIPE, signal.SIGTERM])
def test_after_a_signal_the_lab_finishes_starting_and_is_deleted(demo, number):
    ran = demo.run(BREAK_AT="lab up 1", BREAK=f"kill -{number} -$PPID; echo started >> ~/calls")
    assert ran.returncode == 128 + number
    assert [call.partition(" in ")[0] for call in demo.calls[1:]] == ["started", "lab reset --yes"]
    assert demo.leftovers == []


def test_with_a_terminal_a_new_lab_stays_up_without_the_fault(demo, terminal):
    assert demo.run(terminal).returncode == 0
    assert demo.calls_in_own_lab[-3:] == ["lab fault inject", "ui", "lab fault clear"]


def test_with_a_terminal_a_half_made_lab_is_deleted(demo, terminal):
    assert demo.run(terminal, BREAK_AT="lab up 1", BREAK="exit 3").returncode == 3
    assert demo.calls_in_own_lab[-1] == "lab reset --yes"


@pytest.mark.parametrize(
    "lab", [{"NETWORK": '"vpn"'}, {"BREAK_AT": "lab status 1", "BREAK": "exit 5"}], ids=["existing", "unreadable"]
)
def test_with_a_terminal_an_earlier_lab_is_left_alone(demo, terminal, lab):
    assert demo.run(terminal, **lab).returncode == 0
    assert demo.calls_in_own_lab == ["lab status -o"]
    assert demo.calls[-1].startswith("lab reset")
    assert demo.leftovers == []
