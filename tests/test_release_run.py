"""`--release` draws from every slow test, goes on where it stopped, and says "passed" only of what has."""

import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest
from slow.release_record import Record

pytestmark = pytest.mark.extended
ENVIRONMENT = {"PATH": "/usr/bin:/bin", "PYTHONPATH": str(Path(__file__).parent), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
PASSED = "The whole sample has passed"
CONFTEST = """
import os, signal, pytest
from pathlib import Path
from support.unavailable import Unavailable

pytest_plugins = ["slow.release", "slow.plugin", "support.suite.selection"]

def pytest_addoption(parser):
    parser.addoption("--scale", type=float, default=1.0)
    parser.addoption("--seed", type=int, default=0)

@pytest.fixture(autouse=True)
def _logged(request):
    with Path("build/ran").open("a") as log:
        print(request.node.name.partition("@")[0], file=log)
    if request.node.name.startswith("test_second"):
        exec(os.environ.get("BEFORE", ""))
    yield
    if request.node.name.startswith("test_second"):
        exec(os.environ.get("AFTER", ""))
"""
THREE_TESTS = """
import pytest
pytestmark = pytest.mark.slow
def test_first(): ...
def test_second(): ...
def test_third(): ...
"""
MANY_CASES = """
import pytest
def test_of_ci(): ...
@pytest.mark.parametrize("case", [*range(50), pytest.param("long", marks=pytest.mark.slow)])
def test_mixed(case): ...
@pytest.mark.slow
@pytest.mark.parametrize("case", range(41))
def test_many(case): ...
@pytest.mark.slow
@pytest.mark.release(share=0.5)
@pytest.mark.parametrize("case", range(10))
def test_marked(case): ...
"""
KILL = "os.kill(os.getpid(), signal.SIGKILL)"


@dataclass
class Run:
    tests: list[str]
    text: str
    code: int


@pytest.fixture
def project(tmp_path):
    subprocess.run(["git", "init", "-q"], cwd=tmp_path, env=ENVIRONMENT, check=True)
    (tmp_path / "build").mkdir()
    (tmp_path / ".gitignore").write_text("build/\n__pycache__/\n")
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_three.py").write_text(THREE_TESTS)
    return tmp_path


def release(project, *options, before="", after=""):
    """`before` and `after` are statements that run around the second test."""
    log = project / "build" / "ran"
    log.write_text("")
    command = [sys.executable, "-m", "pytest", "-p", "xdist", "--release", *options]
    environment = ENVIRONMENT | {"BEFORE": before, "AFTER": after}
    ended = subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, check=False)
    return Run(log.read_text().split(), ended.stdout + ended.stderr, ended.returncode)


def test_each_slow_test_of_a_new_file_gives_its_share_of_cases(project):
    (project / "test_many.py").write_text(MANY_CASES)
    run = release(project)
    functions = [name.partition("[")[0].removeprefix("test_") for name in run.tests]
    assert functions == ["mixed", *["many"] * 3, *["marked"] * 5, "first", "second", "third"]
    assert "Seed 0, 12 tests of 2 files: 12 passed." in run.text
    assert "--scale=0.1" in run.text
    assert f"{PASSED}." in run.text
    assert run.code == 0


def test_the_seed_alone_chooses_the_cases(project):
    (project / "test_many.py").write_text(MANY_CASES)
    first = release(project, "test_many.py").tests
    assert release(project, "test_many.py", "--seed=1").tests != first
    (project / "new.txt").touch()
    assert release(project, "-k", "test_many and 3").tests == [name for name in first if "3" in name]


@pytest.mark.parametrize(
    ("mishap", "rest"),
    [
        ({"before": KILL}, ["test_second", "test_third"]),
        ({"before": "raise KeyboardInterrupt"}, ["test_second", "test_third"]),
        ({"before": "assert False"}, ["test_second"]),
        ({"after": "assert False"}, ["test_second"]),
        ({"before": "raise Unavailable('no nginx')"}, ["test_second"]),
    ],
    ids=["killed", "interrupted", "failed", "failed in its teardown", "skipped"],
)
def test_the_next_run_takes_what_has_not_passed(project, mishap, rest):
    assert PASSED not in release(project, **mishap).text
    continued = release(project)
    assert continued.tests == rest
    assert PASSED in continued.text


def test_a_process_of_several_that_dies_fails_its_test(project):
    assert "NOT PASSED" in release(project, "-n1", before=KILL).text
    continued = release(project, "-n1")
    assert continued.tests == ["test_second"]
    assert PASSED in continued.text


def test_a_test_that_passes_only_when_repeated_stays_named(project):
    release(project, before="assert False")
    for run in (release(project), release(project)):
        assert "Failed first, and passed when repeated: test_three.py::test_second" in run.text
        assert f"{PASSED}, but 1 only when repeated" in run.text


def test_a_skipped_test_is_named_with_its_reason(project):
    text = release(project, before="raise Unavailable('no nginx')").text
    assert "1 of test_three.py: no nginx" in text
    assert "The sample has passed, except for the 1 skipped" in text


def test_other_code_and_another_seed_start_afresh(project):
    release(project)
    assert release(project).tests == []
    assert len(release(project, "--seed=1").tests) == 3
    (project / "test_three.py").write_text(f"{THREE_TESTS}\n")
    assert len(release(project).tests) == 3


def test_a_run_during_which_the_code_changes_counts_for_nothing_and_spoils_no_other(project):
    release(project, "-kfirst")
    disturbed = release(project, before="Path('new.py').touch()")
    assert "NOT PASSED: the code changed" in disturbed.text
    assert disturbed.code == 1
    (project / "new.py").unlink()
    assert release(project).tests == ["test_second", "test_third"]


@pytest.mark.parametrize(
    "choice",
    [
        "-kfirst",
        "test_three.py",
        "--deselect=test_three.py::test_first",
        "--ignore=other",
        "--ignore-glob=other",
        "--last-failed",
        "--stepwise",
        "--override-ini=python_functions=test_first",
    ],
)
def test_a_part_is_not_called_the_whole(project, choice):
    assert "Only a part of the sample was chosen." in release(project, choice).text


def test_the_projects_own_options_choose_no_part(project):
    (project / "pytest.ini").write_text("[pytest]\naddopts = --import-mode=importlib --strict-markers -ra\n")
    assert PASSED in release(project).text


def test_the_snapshot_of_a_test_outside_the_sample_does_not_fail_it(project):
    (project / "test_picture.py").write_text("def test_picture(snapshot):\n    assert snapshot == 1\n")
    update = [sys.executable, "-m", "pytest", "-psyrupy", "--snapshot-update", "test_picture.py"]
    subprocess.run(update, cwd=project, env=ENVIRONMENT, check=True, capture_output=True)
    run = release(project, "-psyrupy")
    assert run.code == 0, run.text
    assert PASSED in run.text, run.text


def test_a_run_that_only_sets_up_passes_nothing(project):
    assert "3 not run" in release(project, "--setup-only").text


def test_a_file_that_cannot_be_read_fails_the_sample(project):
    (project / "test_broken.py").write_text("import nothing_of_this_name")
    assert "NOT PASSED: not all files" in release(project, "-n1").text


@pytest.mark.parametrize("option", ["--scale=0.01", "-mextended"])
def test_the_size_of_the_sample_is_fixed(project, option):
    assert "--release sets -m and --scale itself" in release(project, option).text


def test_a_record_outlasts_a_line_that_was_cut_off_and_sums_the_runs(tmp_path):
    path = tmp_path / "record"
    path.write_text('{"test": "a", "outcome": "passed", "run_seconds": 86400}\n{"test": "b", "outc')
    Record(path).add("c", "passed", 1)
    assert Record(path).passed == {"a", "c"}
    assert Record(path).run_seconds >= 86400
