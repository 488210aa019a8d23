"""Runs in the copy: notes which tests reach each switch, and then tries the cheapest of them with that switch off."""

import gc
import hashlib
import json
import pkgutil
import sys
from collections import Counter, defaultdict
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from guard_run.forks import Result, function_of, run_forked

_SECONDS_OF_SWEEP = 3
"""The CPU time after which the further cases of one test function are not recorded."""


@dataclass(eq=False)
class Trials:
    """A plugin that takes the place of pytest's loop over the tests."""

    folder: str
    """Where results are kept, for this state of the product."""
    chosen: dict[str, str]
    """The text of each switch to try, by its number."""
    seconds: float
    """The CPU time of the tests that are tried on one switch."""

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise session.Interrupted("some tests cannot be collected")
        _import_product()
        self._items = {item.nodeid: item for item in session.items}
        shared_code = b"".join(path.read_bytes() for path in sorted(Path("tests/support").rglob("*.py")))
        self._digests = {
            path: _digest(shared_code + path.read_bytes()) for path in {item.path for item in session.items}
        }
        reaching = defaultdict(list)
        for path in sorted(self._digests):
            for result in self._record(path):
                if result.failed:
                    print(f"left out, because it fails in the copy: {result.test}", flush=True)
                elif result.test in self._items:
                    for number in result.reached:
                        reaching[number].append(result)
        for name, text in self.chosen.items():
            if why := self._why_it_survives(int(name), reaching[int(name)]):
                session.testsfailed += 1
                print(f"{text}  # {why}", flush=True)
        print(f"{len(self.chosen)} switched off, {session.testsfailed} survived")
        return True

    def _record(self, path: Path) -> list[Result]:
        name = f"{path.stem}-{self._digests[path]}"
        results = self._load(name)
        if not results:
            results = run_forked([item for item in self._items.values() if item.path == path], _SECONDS_OF_SWEEP)
            self._save(name, results)
        return [Result(*result) for result in results]

    def _why_it_survives(self, number: int, reaching: list[Result]) -> str:
        """Return nothing if a test fails without this switch. No test is tried again unless its file has changed."""
        if not reaching:
            return "no test reaches it"
        catches: dict[str, bool] = self._load(str(number)) or {}
        affordable = cheapest(reaching, self.seconds)
        while not any(catches.get(self._version(result.test)) for result in reaching):
            untried = [self._items[test] for test in affordable if self._version(test) not in catches]
            if not untried:
                return f"passes {len(affordable)} of the {len(reaching)} tests that reach it"
            for result in run_forked(untried, self.seconds, off=number):
                catches[self._version(result.test)] = result.failed and self._misses_switch(result.test, number)
            self._save(str(number), catches)
        return ""

    def _misses_switch(self, test: str, number: int) -> bool:
        """Repeat the test alone, with and without the switch: it may have failed by chance, or because of another."""
        alone = [self._items[test]]
        return run_forked(alone, self.seconds, off=number)[0].failed and not run_forked(alone, self.seconds)[0].failed

    def _version(self, test: str) -> str:
        return f"{test} {self._digests[self._items[test].path]}"

    def _load(self, name: str) -> Any:  # noqa: ANN401
        path = Path(self.folder, f"{name}.json")
        return json.loads(path.read_text()) if path.exists() else None

    def _save(self, name: str, content: object) -> None:
        draft = Path(self.folder, "draft")
        draft.write_text(json.dumps(content))
        draft.replace(draft.with_name(f"{name}.json"))


def cheapest(results: list[Result], seconds: float) -> list[str]:
    """Return the tests that start within the time. Each further case of a function counts as dearer."""
    cases: Counter[str] = Counter()
    prices = {}
    for result in sorted(results, key=lambda result: result.seconds):
        cases[function_of(result.test)] += 1
        prices[result.test] = result.seconds * cases[function_of(result.test)]
    tests = []
    for result in sorted(results, key=lambda result: prices[result.test]):
        if seconds > 0:
            tests.append(result.test)
        seconds -= result.seconds
    return tests


def _digest(code: bytes) -> str:
    return hashlib.sha256(code).hexdigest()[:12]


def _import_product() -> None:
    """Spare each fork the imports that commands make late."""
    for module in pkgutil.walk_packages(import_module("hsmctl").__path__, "hsmctl."):
        if not {"lab", "screens", "agent", "__main__"}.intersection(module.name.split(".")):
            import_module(module.name)
    gc.freeze()


if __name__ == "__main__":
    sys.exit(pytest.main(sys.argv[2:], plugins=[Trials(**json.loads(Path(sys.argv[1]).read_text()))]))
