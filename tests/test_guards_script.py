"""`scripts/guards` tells a guard that a test misses from one that none does."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.extended
ROOT = Path(__file__).parents[1]
PRODUCT = """\
def delete(is_held=False, is_last=False, is_used=False):
    if is_held:
        raise ValueError("held")
    if is_last:
        raise ValueError("last")
    if is_used:
        raise ValueError("used")
"""
TESTS = """\
import contextlib, pytest
from hsmctl.password.guard import delete

earlier = []

def test_held():
    earlier.append(1)
    with pytest.raises(ValueError):
        delete(is_held=True)

def test_that_cannot_fail():
    with contextlib.suppress(ValueError):
        delete(is_last=True)

def test_that_fails_without_the_first():
    test_that_cannot_fail()
    assert earlier
"""


@pytest.mark.parametrize(("options", "lines"), [([], [5, 7]), (["--draw", "3"], [4, 6])])
def test_only_the_guards_that_no_test_misses_survive(options, lines, tmp_path):
    for folder in ("scripts/guard_run", "tests/support/suite"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    files = {"hsmctl/__init__.py": "", "hsmctl/password/guard.py": PRODUCT, "tests/test_guard.py": TESTS}
    (tmp_path / "hsmctl/password").mkdir(parents=True)
    for name, source in files.items():
        (tmp_path / name).write_text(source)
    command = [sys.executable, "-m", "guard_run.main", *options, "--tests", "tests"]
    environment = {"PATH": "/usr/bin:/bin", "PYTHONPATH": "scripts"}
    ran = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    places = [line.split()[0] for line in ran.stdout.splitlines() if line.startswith("hsmctl/")]
    assert places == [f"hsmctl/password/guard.py:{line}" for line in lines], ran.stdout + ran.stderr
    assert "3 switched off, 2 survived" in ran.stdout
    assert ran.returncode == 1
    assert (tmp_path / "hsmctl/password/guard.py").read_text() == PRODUCT
