"""Tests that a lock admits one process, names it to others, and is free after its death."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hsmctl.base.errors import Conflict
from hsmctl.state.io.lock_files import FileLocks

HOLD = (
    "import sys; from pathlib import Path; from hsmctl.state.io.lock_files import FileLocks\n"
    "with FileLocks(Path(sys.argv[1])).hold('cluster-a'): print('held', flush=True); sys.stdin.read()"
)


@contextmanager
def holder(folder: Path) -> Iterator[subprocess.Popen[str]]:
    """Another process that holds the lock until its standard input ends."""
    process = subprocess.Popen(
        [sys.executable, "-c", HOLD, folder], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    with process:
        assert process.stdout is not None
        assert process.stdout.readline() == "held\n"
        yield process


def test_a_process_with_the_id_of_a_killed_holder_holds_nothing(tmp_path: Path) -> None:
    (tmp_path / "cluster-a.lock").write_text(str(os.getpid()))
    assert FileLocks(tmp_path).holder("cluster-a") is None
    with FileLocks(tmp_path).hold("cluster-a"):
        assert FileLocks(tmp_path).holder("cluster-a") == os.getpid()


def test_the_error_names_the_process_that_holds_the_lock(tmp_path: Path) -> None:
    with holder(tmp_path) as process:
        with pytest.raises(Conflict, match=f"process {process.pid} "), FileLocks(tmp_path).hold("cluster-a"):
            pass
        with FileLocks(tmp_path).hold("cluster-b"):
            pass


def test_a_killed_process_frees_its_lock(tmp_path: Path) -> None:
    with holder(tmp_path) as process:
        process.send_signal(signal.SIGKILL)
        process.wait()
        with FileLocks(tmp_path).hold("cluster-a"):
            pass


def test_the_lock_is_free_after_an_error(tmp_path: Path) -> None:
    locks = FileLocks(tmp_path / "state" / "locks")
    with pytest.raises(ZeroDivisionError), locks.hold("cluster-a"):
        raise ZeroDivisionError
    with locks.hold("cluster-a"):
        pass


def test_one_process_cannot_lock_twice(tmp_path: Path) -> None:
    locks = FileLocks(tmp_path)
    with locks.hold("cluster-a"), pytest.raises(Conflict), locks.hold("cluster-a"):
        pass


def test_the_folder_and_its_parents_are_private(tmp_path: Path) -> None:
    with FileLocks(tmp_path / "state" / "locks").hold("cluster-a"):
        pass
    assert (tmp_path / "state").stat().st_mode & 0o777 == 0o700
    assert (tmp_path / "state" / "locks" / "cluster-a.lock").stat().st_mode & 0o777 == 0o600
