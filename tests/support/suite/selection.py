"""A pytest plugin that chooses the tests of `scripts/test` without `--all`, and says what it left out."""

from collections import Counter
from fnmatch import fnmatch
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[2]
LEFT_OUT = {
    "earlier releases and the manual's examples": ("recorded/*",),
    "the rest of the terminal UI": ("screens/*",),
    "the lab itself, and other tests on a live lab": ("lab/*", "*_live.py"),
    "random walks, and sweeps over every command, fault, network and shape of a cluster": (
        "model/*",
        "*/test_every_*.py",
        "access/test_password_advice.py",
        "cli/test_help_commands.py",
        "cli/test_schema_commands.py",
        "cli/test_slow_account.py",
        "key/test_name_means_one_key.py",
        "net/test_across_accounts.py",
        "net/test_collect.py",
        "net/test_damaged_snapshots.py",
        "net/test_fixes.py",
        "net/test_hidden_networks.py",
        "net/test_open_paths.py",
        "status/test_healthy_shapes.py",
        "sync/test_laws_of_checks.py",
    ),
    "killed commands, and many machines at once": (
        "access/test_rotation_beside_checks.py",
        "key/test_killed_commands.py",
        "state/test_observations.py",
        "state/test_shared_logins.py",
    ),
    "packaging": ("test_packaging.py",),
}
"""Patterns of the files that only --all runs, by their subject."""
FOUR_JOBS = (
    "test_four_jobs_live.py",
    "screens/test_initialization.py",
    "screens/test_coverage.py",
    "screens/test_net.py",
    "screens/test_key.py",
)
"""These always run: creating a cluster, key sync, connectivity and key work, on a live lab and in the terminal UI."""


def left_out_subject(file: Path) -> str | None:
    """The subject of a file of tests that is left out; None if it runs."""
    name = str(file.relative_to(TESTS))
    if name not in FOUR_JOBS:
        for subject, patterns in LEFT_OUT.items():
            if any(fnmatch(name, pattern) for pattern in patterns):
                return subject
    return None


def _is_selecting(config: pytest.Config) -> bool:
    """Tests that are chosen by path, name or mark run wherever they are."""
    is_chosen = config.option.file_or_dir or config.option.keyword or config.option.markexpr
    return config.getoption("quick") and not is_chosen


def pytest_addoption(parser):
    parser.addoption("--quick", action="store_true", help="Leave out the longer tests, as scripts/test does.")
    parser.addoption("--all", dest="quick", action="store_false", help="Run all tests that are not marked slow.")


def pytest_ignore_collect(collection_path, config):
    if _is_selecting(config) and collection_path.match("test_*.py") and left_out_subject(collection_path):
        return True
    return None


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_terminal_summary(terminalreporter, config):
    result = yield
    if _is_selecting(config):
        files = Counter(map(left_out_subject, TESTS.rglob("test_*.py")))
        terminalreporter.section("left out")
        for subject in LEFT_OUT:
            terminalreporter.line(f"{files[subject]:3} of {files.total()} files: {subject}")
        terminalreporter.line("scripts/test --all runs these too; scripts/test -m slow runs the long scenarios.")
    return result
