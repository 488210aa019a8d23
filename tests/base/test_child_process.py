"""A program of this machine is ended at the limits of its time and its output."""

import subprocess

import pytest

from hsmctl.base.child_process import run_limited


def test_input_and_output_larger_than_a_pipe_pass_whole():
    done = run_limited(["sh", "-c", "cat; echo no >&2; exit 3"], 60, b"x" * 300_000)
    assert (done.returncode, done.stdout, done.stderr) == (3, b"x" * 300_000, b"no\n")


def test_a_program_need_not_read_its_input():
    assert run_limited(["true"], 60, b"x" * 300_000).returncode == 0


def test_endless_output_is_refused():
    with pytest.raises(OSError, match="more than 16 MiB"):
        run_limited(["yes"], 60)


@pytest.mark.parametrize("streams", ["", ">/dev/null 2>&1"])
def test_a_program_that_hangs_is_ended(streams):
    with pytest.raises(subprocess.TimeoutExpired):
        run_limited(["sh", "-c", f"exec tail -f /dev/null {streams}"], 0.05)
