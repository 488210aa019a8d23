"""How pytest runs slow tests: the longest first, none that this machine cannot run, and a list of those at the end."""

from collections import Counter, defaultdict
from collections.abc import Iterator

import pytest
from slow.release import PASSED_EARLIER
from support.unavailable import Unavailable

LONGEST = (
    "test_advice.py",
    "test_acceptance_killed.py",
    "test_acceptance_assumptions.py",
    "test_acceptance_failures.py",
    "test_acceptance_outages.py",
    "test_busy_lab.py",
    "test_routine_on_busy_lab.py",
    "test_scheduled_on_busy_lab.py",
    "test_hardening.py",
    "test_posture_fixes.py",
    "test_key_and_user_faults.py",
    "test_killed_changes.py",
    "test_cluster_up.py",
    "test_network_faults.py",
    "test_each_hsm.py",
    "test_integrations.py",
    "test_key_table.py",
    "test_zone_loss.py",
)
"""These files start first, so that the others run while they wait, and all processes end together."""


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items):
    """Slow tests of other folders stay together by file, as their neighbors do; here a shared lab needs a mark."""
    for item in items:
        if item.get_closest_marker("slow") and not item.nodeid.startswith("tests/slow/"):
            item.add_marker(pytest.mark.xdist_group(item.path.stem))
    result = yield  # this order comes before that of conftest.py
    ranks = {f"tests/slow/{name}": rank for rank, name in enumerate(LONGEST)}
    items.sort(key=lambda item: ranks.get(item.nodeid.partition("::")[0], len(ranks)))
    return result


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item):
    return (yield from _skipped_if_unavailable(item))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    return (yield from _skipped_if_unavailable(item))


def _skipped_if_unavailable(item):
    try:
        return (yield)
    except Unavailable as lacking:
        if item.get_closest_marker("slow"):
            pytest.skip(str(lacking))
        raise


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_terminal_summary(terminalreporter, config):
    result = yield
    if "slow" in config.option.markexpr and not config.option.collectonly:
        terminalreporter.section("what did not run")
        for line in list(_left_out(terminalreporter, config)) or ["Nothing: every chosen test ran."]:
            terminalreporter.line(line)
    return result


def _left_out(reporter, config) -> Iterator[str]:
    files_by_reason = defaultdict(Counter)
    for report in reporter.stats.get("skipped", ()):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        files_by_reason[reason][report.fspath.rpartition("/")[2]] += 1
    for reason, files in files_by_reason.items():
        tests = ", ".join(f"{count} of {file}" for file, count in sorted(files.items()))
        yield f"{tests}: {reason}"

    outcomes = ("passed", "failed", "error", "skipped", PASSED_EARLIER)
    ended = {report.nodeid for outcome in outcomes for report in reporter.stats.get(outcome, ())}
    chosen = reporter._session.testscollected
    if len(ended) < chosen:
        yield f"{chosen - len(ended)} of {chosen} tests: the run ended early"
    if (scale := config.getoption("scale")) < 1:
        yield f"About {1 - scale:.0%} of the repetitions: --scale={scale:g}"
