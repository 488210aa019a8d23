"""A pytest plugin that chooses the tests of `scripts/test` by their marks, and says what it left out."""

import re
from collections import Counter
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

MARKS = (
    "slow: a long scenario; runs only if -m names this marker",
    "extended: scripts/test runs it only with --all",
    "sample(law, cases): runs although it is extended; `cases` are patterns of the ids of its parameters",
)
_FILE_MARK = re.compile(r"^pytestmark = \[?\s*pytest\.mark\.(extended|slow)\b", re.MULTILINE)


def _is_selecting(config: pytest.Config) -> bool:
    """Tests that are chosen by path, name or mark run even if they are extended."""
    is_chosen = config.option.file_or_dir or config.option.keyword or config.option.markexpr
    return config.getoption("quick") and not is_chosen


def _is_left_out(item: pytest.Item) -> bool:
    marks = {mark.name for mark in item.iter_markers()}
    if "slow" in marks:
        return "slow" not in item.config.option.markexpr
    return _is_selecting(item.config) and "extended" in marks and "sample" not in marks


def _narrow_sample(cases: list[pytest.Function], sample: pytest.Mark) -> None:
    """Leave the mark only on the cases that it names. A renamed case must not empty a sample unnoticed."""
    ids = {case: case.name.partition("[")[2][:-1] for case in cases if not case.get_closest_marker("slow")}
    others = set(cases)
    for pattern in sample.kwargs.get("cases", ["*"]):
        named = {case for case, case_id in ids.items() if fnmatchcase(case_id, pattern)}
        if not named:
            raise pytest.Collector.CollectError(f"the sample of {cases[0].originalname} has no case {pattern!r}")
        others -= named
    for case in others:
        case.own_markers.remove(sample)


def pytest_addoption(parser):
    parser.addoption("--quick", action="store_true", help="Leave out the extended tests, as scripts/test does.")
    parser.addoption("--all", dest="quick", action="store_false", help="Run all tests that are not marked slow.")


def pytest_configure(config):
    for mark in MARKS:
        config.addinivalue_line("markers", mark)


def pytest_ignore_collect(collection_path: Path, config):
    """Spare each process the import of a file whose mark leaves out all its tests."""
    if _is_selecting(config) and collection_path.match("test_*.py"):
        source = collection_path.read_text()
        if _FILE_MARK.search(source) and "mark.sample" not in source:
            return True
    return None


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_pycollect_makeitem():
    cases = yield
    if isinstance(cases, list) and (sample := cases[0].get_closest_marker("sample")):
        _narrow_sample(cases, sample)
    return cases


def pytest_collection_modifyitems(config, items):
    left_out = set(filter(_is_left_out, items))
    config.hook.pytest_deselected(items=list(left_out))
    items[:] = [item for item in items if item not in left_out]


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_terminal_summary(terminalreporter, config):
    result = yield
    if _is_selecting(config):
        tests = config.rootpath / "tests"
        files = sorted(tests.rglob("test_*.py"))
        extended = (file for file in files if "extended" in _FILE_MARK.findall(file.read_text()))
        folders = Counter(file.relative_to(tests).parts[0] for file in extended)
        terminalreporter.section("left out")
        terminalreporter.line(f"{folders.total()} of {len(files)} files are extended; only their samples of laws ran:")
        terminalreporter.line(", ".join(f"{count} in {folder}" for folder, count in folders.most_common()))
        terminalreporter.line("scripts/test --all runs the rest too; scripts/test -m slow runs the long scenarios.")
    return result
