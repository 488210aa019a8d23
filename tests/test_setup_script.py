"""scripts/setup and scripts/demo on machines that lack something, with stand-ins for the system's programs."""

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
APT = 'echo "ran apt-get $*" >&2'
SUDO = 'echo "ran sudo" >&2; exec "$@"'


@pytest.fixture
def run(tmp_path):
    """Runs a script as an ordinary user without SoftHSM, in a checkout whose .venv does nothing."""
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    shutil.copytree(ROOT / "hsmctl/base", tmp_path / "hsmctl/base")
    shutil.copy(ROOT / ".python-version", tmp_path)
    (tmp_path / "hsmctl/__init__.py").touch()
    (tmp_path / "pyproject.toml").touch()
    with (tmp_path / "hsmctl/base/softhsm.py").open("a") as file:
        file.write("_FOLDERS = ()\n")
    programs = tmp_path / ".venv/bin"
    programs.mkdir(parents=True)
    for name in ("bash", "cat", "cksum", "cut", "dirname", "env", "paste"):
        (programs / name).symlink_to(shutil.which(name))

    def run_script(script, stand_ins, **variables):
        for name, body in {"id": "echo 1000", "uname": "echo Linux", "pip": "", "python": "", **stand_ins}.items():
            (programs / name).write_text(f"#!/bin/sh\n{body}\n")
            (programs / name).chmod(0o700)
        environ = {"PATH": str(programs), "PYTHON": sys.executable, **variables}
        name, *arguments = script.split()
        return subprocess.run(
            [tmp_path / "scripts" / name, *arguments], env=environ, capture_output=True, text=True, check=False
        )

    return run_script


def test_a_user_is_told_what_sudo_will_install(run):
    ran = run("setup", {"apt-get": APT, "sudo": SUDO})
    assert ran.returncode == 0, ran.stderr
    assert ran.stderr.startswith("setup: installing softhsm2 with sudo apt-get\nran sudo\n")
    assert "ran apt-get install -y -q --no-install-recommends softhsm2\n" in ran.stderr


def test_a_python_that_does_not_exist_is_not_replaced_by_another(run):
    ran = run("setup", {"python3": ""}, PYTHON="python3.99")
    assert ran.returncode == 1
    assert "PYTHON names python3.99" in ran.stderr


def test_an_environment_of_another_python_is_not_taken_for_the_named_one(run):
    ran = run("setup", {"apt-get": APT, "sudo": SUDO, "python": '[ -z "$2" ]'})
    assert ran.returncode == 1
    assert ".venv was not made with Python" in ran.stderr


def test_without_a_python_that_is_new_enough_nothing_is_installed(run):
    ran = run("setup", {"apt-get": APT, "sudo": SUDO, "python3": "exit 1"}, PYTHON="")
    assert ran.returncode == 1
    assert ran.stderr.startswith("setup: no Python 3.14 or newer: install one")
    assert "ran " not in ran.stderr


def test_an_environment_of_an_old_python_is_named(run):
    ran = run("setup aws", {"python3": "", "python": '[ -z "$2" ]'}, PYTHON="")
    assert ran.returncode == 1
    assert ran.stderr.startswith("setup: .venv was made with a Python older than 3.14")


def test_root_needs_no_sudo(run):
    ran = run("setup", {"apt-get": APT, "sudo": SUDO, "id": "echo 0"})
    assert ran.returncode == 0, ran.stderr
    assert "ran apt-get install" in ran.stderr
    assert "sudo" not in ran.stderr


@pytest.mark.parametrize(
    ("stand_ins", "advice"),
    [
        ({"apt-get": APT}, "as root, run: apt-get install softhsm2"),
        ({"apt-get": APT, "sudo": "exit 1"}, "as root, run: apt-get install softhsm2"),
        ({"dnf": "", "sudo": SUDO}, "as root, run: dnf install softhsm"),
        ({"uname": "echo Darwin"}, "brew install softhsm"),
        ({}, "which Fedora calls: softhsm"),
    ],
)
def test_what_cannot_be_installed_is_named(run, stand_ins, advice):
    ran = run("setup lab", stand_ins)
    assert ran.returncode == 1
    assert f"{advice}\n" in ran.stderr
    assert "HSMCTL_SOFTHSM" in ran.stderr
    assert "ran " not in ran.stderr


@pytest.mark.parametrize(
    ("script", "stand_ins", "says"),
    [
        ("setup", {"uname": "echo Darwin"}, ""),
        ("setup aws", {"apt-get": APT, "sudo": SUDO}, ""),
        ("setup", {"dnf": ""}, "dnf install softhsm"),
        ("setup", {"apt-get": APT, "sudo": "exit 1"}, "apt-get install softhsm2"),
    ],
)
def test_hsmctl_is_installed_without_softhsm(run, script, stand_ins, says):
    ran = run(script, {"python": 'echo "$*"', **stand_ins})
    assert ran.returncode == 0, ran.stderr
    assert " -e .\n" in ran.stdout
    assert says in ran.stderr
    assert ("softhsm" in ran.stderr) is bool(says)


def test_with_softhsm_the_lab_is_installed_too(run):
    assert " -e .[lab]\n" in run("setup", {"python": 'echo "$*"', "apt-get": APT, "sudo": SUDO}).stdout


def test_on_macos_the_tests_say_in_one_line_what_to_do_and_install_nothing(run):
    ran = run("test", {"uname": "echo Darwin", "python": "echo ran"})
    (line,) = ran.stderr.splitlines()
    assert (ran.returncode, ran.stdout) == (1, "")
    command = line.partition("run: ")[2].replace("scripts/test", "scripts/demo")
    assert f"\n{command}\n" in (ROOT / "hsmctl/manual/installation.md").read_text()


def test_nothing_is_installed_for_a_wrong_path_of_softhsm(run):
    ran = run("setup", {"apt-get": APT, "sudo": SUDO}, HSMCTL_SOFTHSM="/nowhere.so")
    assert ran.returncode == 1
    assert ran.stderr.startswith("setup: HSMCTL_SOFTHSM names /nowhere.so")


def test_on_macos_the_demo_prints_the_container_of_the_manual(run):
    ran = run("demo", {"uname": "echo Darwin"})
    assert ran.returncode == 1
    command = ran.stderr.partition("docker run")[2].splitlines()[0]
    assert command in (ROOT / "hsmctl/manual/installation.md").read_text()


def test_the_first_lines_of_the_readme_are_scripts_that_need_no_argument():
    block = (ROOT / "README.md").read_text().split("```")[1]
    lines = [shlex.split(line) for line in block.splitlines()[1:]]
    assert lines == [["scripts/setup"], ["scripts/demo"], ["scripts/test"]]
    assert [script for (script,) in lines if not os.access(ROOT / script, os.X_OK)] == []


@pytest.mark.parametrize("script", ["demo", "test"])
def test_a_script_of_the_readme_installs_what_it_needs_by_itself(run, script):
    assert "setup: packages are missing" in run(script, {"openssl": ""}).stderr
