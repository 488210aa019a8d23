"""A pytest plugin for `--release`: a seeded sample of every slow test, in a run that can be stopped and continued."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random

import pytest
from slow.release_record import Record, digest_of_code

SCALE = 0.1
"""The `--scale` of a release."""
SHARE = 0.05
"""The share of a test's cases that is drawn, rounded up, unless its mark `release` gives another."""
PASSED_EARLIER = "passed earlier"
_CHOICES = ("file_or_dir", "keyword", "deselect", "ignore", "ignore_glob", "lf", "stepwise")
"""The options of pytest that can leave tests out."""
_RECORD = pytest.StashKey[Record]()


def pytest_addoption(parser):
    parser.addoption("--release", action="store_true", help="Run a sample of every slow test, or continue that run.")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config):
    config.addinivalue_line("markers", "release(share): --release draws this share of the cases of a slow test")
    if not config.option.release:
        return
    if any(argument.startswith(("-m", "--scale")) for argument in config.invocation_params.args):
        raise pytest.UsageError("--release sets -m and --scale itself: leave them out, or use -m slow instead")
    config.option.markexpr = "slow"
    config.option.scale = SCALE
    config.stash[_RECORD] = Record(_record_path(config))
    if not hasattr(config, "workerinput") and not config.option.collectonly:
        config.pluginmanager.register(_Run(config))


def _record_path(config: pytest.Config) -> Path:
    return config.rootpath / "build" / "release" / f"{digest_of_code(config.rootpath)}-seed-{config.option.seed}"


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    """Draw before `-k` chooses, so that a part of the sample has the same cases as the whole.

    The others are left out last: syrupy fails a run for the snapshots of tests that it has never seen. Meanwhile
    pytest-xdist 3.8 renames the tests of a group, which changes their hash.
    """
    if not config.option.release:
        return (yield)
    drawn = {id(item) for item in _sample(items, config.option.seed)}
    result = yield
    config.hook.pytest_deselected(items=[item for item in items if id(item) not in drawn])
    items[:] = [item for item in items if id(item) in drawn]
    return result


def _sample(items: Sequence[pytest.Item], seed: int) -> set[pytest.Item]:
    cases_by_test = defaultdict(list)
    for item in items:
        if item.get_closest_marker("slow"):
            cases_by_test[item.nodeid.partition("[")[0]].append(item)
    sample = set()
    for cases in cases_by_test.values():
        mark = cases[0].get_closest_marker("release")
        share = mark.kwargs["share"] if mark else SHARE
        cases.sort(key=lambda case: Random(f"{seed} {case.nodeid}").random())
        sample.update(cases[: math.ceil(share * len(cases))])
    return sample


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if item.config.option.release and item.nodeid in item.config.stash[_RECORD].passed:
        pytest.skip(PASSED_EARLIER)


class _Run:
    """Records each test as it ends, and gives the verdict. With pytest-xdist, it is in the main process."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._record = config.stash[_RECORD]
        self._sample: set[str] = set()
        self._phases: dict[str, list[pytest.TestReport]] = defaultdict(list)
        self._outcomes = dict.fromkeys(self._record.passed, "passed")
        self._is_uncollected = False
        self._is_code_changed = False

    def pytest_collection_finish(self, session):
        self._sample.update(item.nodeid for item in session.items)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids):
        self._sample.update(ids)

    def pytest_collectreport(self, report):
        self._is_uncollected |= not report.passed

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self, report):
        if report.skipped and report.nodeid in self._record.passed:
            return PASSED_EARLIER, "-", PASSED_EARLIER.upper()
        return None

    def pytest_runtest_logreport(self, report):
        """A test has passed once its teardown has. If its process dies, there is only one report, of no phase."""
        if report.nodeid in self._record.passed and not report.failed:
            return
        phases = self._phases[report.nodeid]
        phases.append(report)
        if report.when not in ("setup", "call"):
            outcome = _outcome(phases)
            self._outcomes[report.nodeid] = outcome
            self._record.add(report.nodeid, outcome, sum(phase.duration for phase in phases))

    def pytest_sessionfinish(self, session):
        self._is_code_changed = _record_path(self._config) != self._record.path
        if self._is_code_changed:
            self._record.forget_this_run()
        if self._obstacle() and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_terminal_summary(self, terminalreporter):
        result = yield
        terminalreporter.section("release")
        for line in self._summary():
            terminalreporter.line(line)
        return result

    def _counts(self) -> Counter[str]:
        return Counter(self._outcomes.get(test, "not run") for test in self._sample)

    def _obstacle(self) -> str:
        """Why the chosen tests have not passed; empty if they have."""
        counts = self._counts()
        if self._is_code_changed:
            return "the code changed during the run, so none of its results count"
        if self._is_uncollected or not self._sample:
            return "not all files of tests were read"
        if counts["failed"] or counts["not run"]:
            return "the same command runs what is left"
        return ""

    def _summary(self) -> Iterator[str]:
        counts = self._counts()
        files = {test.partition("::")[0] for test in self._sample}
        outcomes = ", ".join(f"{count} {outcome}" for outcome, count in sorted(counts.items()))
        yield f"Seed {self._config.option.seed}, {len(self._sample)} tests of {len(files)} files: {outcomes}."
        yield f"All runs together took {self._record.run_seconds / 60:.0f} minutes."
        repeated = sorted(test for test in self._record.ever_failed if self._outcomes.get(test) == "passed")
        for test in repeated:
            yield f"Failed first, and passed when repeated: {test}"
        if obstacle := self._obstacle():
            yield f"NOT PASSED: {obstacle}."
        elif _can_leave_tests_out(self._config):
            yield "Only a part of the sample was chosen. scripts/test --release runs the rest."
        else:
            verdict = "The whole sample has passed"
            if counts["skipped"]:
                verdict = f"The sample has passed, except for the {counts['skipped']} skipped (see what did not run)"
            if repeated:
                verdict += f", but {len(repeated)} only when repeated: find out why"
            yield f"{verdict}."


def _can_leave_tests_out(config: pytest.Config) -> bool:
    """`--strict-markers` and its like are overrides too, but they choose nothing."""
    has_override = any(not setting.startswith("strict") for setting in config.option.override_ini or ())
    return has_override or any(config.getoption(name, None) for name in _CHOICES)


def _outcome(phases: Sequence[pytest.TestReport]) -> str:
    if any(phase.failed for phase in phases):
        return "failed"
    if any(phase.skipped for phase in phases):
        return "skipped"
    return "passed" if any(phase.when == "call" for phase in phases) else "not run"
