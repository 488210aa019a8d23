"""The lab on other systems, and beside other users."""

import fcntl
import platform
import subprocess
import sys

import pytest

from hsmctl.base.errors import Conflict
from hsmctl.base.softhsm import explain_missing_softhsm
from hsmctl.lab import folder_owner
from hsmctl.lab.commands import check_machine

pytestmark = pytest.mark.extended


def test_the_lab_refuses_macos(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(platform, "system", lambda: "Darwin")
    with pytest.raises(Conflict, match="the lab needs Linux"):
        check_machine()


def test_on_macos_lab_up_says_in_one_line_what_to_do_and_starts_nothing(tmp_path):
    code = "import sys; from hsmctl.__main__ import main; sys.platform = 'darwin'; main()"
    environ = {"HOME": str(tmp_path), "HSMCTL_LAB_HOME": str(tmp_path / "lab")}
    command = [sys.executable, "-c", code, "lab", "up"]
    ran = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)
    assert ran.stderr == "hsmctl: the lab needs Linux: run it in a container, as in: hsmctl help installation\n"
    assert ran.returncode == 5
    assert not (tmp_path / "lab").exists()


def test_missing_softhsm_names_the_variable_and_the_package_of_red_hat(tmp_path, monkeypatch):
    (tmp_path / "dnf").touch(mode=0o700)
    monkeypatch.setenv("PATH", str(tmp_path))
    why, fix = explain_missing_softhsm({})
    assert "HSMCTL_SOFTHSM" in why
    assert fix == "dnf install softhsm"


def test_the_lab_of_root_writes_no_bytecode_that_others_cannot_read(tmp_path):
    (tmp_path / "imported_late.py").touch()
    code = (
        "import os, subprocess, sys; from hsmctl.lab.__main__ import main\n"
        "os.geteuid = lambda: 0\n"
        "main(['stop', '--home', 'lab'])\n"
        "import imported_late\n"
        "subprocess.run([sys.executable, '-c', 'import imported_late'], check=True)"
    )
    subprocess.run([sys.executable, "-c", code], cwd=tmp_path, env={}, check=True)
    assert not (tmp_path / "__pycache__").exists()


def test_a_later_process_with_the_id_of_a_folders_owner_is_not_ended(tmp_path, monkeypatch):
    monkeypatch.setattr(folder_owner, "_EXIT_WAIT_SECONDS", 0)
    lock = tmp_path / "lock"
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as bystander, lock.open("w") as held:
        lock.write_text(f"{bystander.pid} 1")
        fcntl.flock(held, fcntl.LOCK_EX)
        folder_owner.end_owner(lock)
    assert bystander.returncode == 0
