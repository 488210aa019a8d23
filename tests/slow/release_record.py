"""What `--release` remembers between its runs."""

import hashlib
import json
import os
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path


def digest_of_code(root: Path) -> str:
    """Changes with every file that git does not ignore, committed or not, and with the virtual environment's path."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=root).split(b"\0")
    digest = hashlib.sha256(os.fsencode(sys.prefix))
    for name in sorted(names):
        file = root / os.fsdecode(name)
        if file.is_file():
            digest.update(name + hashlib.sha256(file.read_bytes()).digest())
    return digest.hexdigest()[:16]


class Record:
    """A file with a line of JSON for each test that has ended."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._earlier_text = path.read_text() if path.exists() else ""
        entries = _entries(self._earlier_text)
        outcomes = {entry["test"]: entry["outcome"] for entry in entries}
        self.passed = {test for test, outcome in outcomes.items() if outcome == "passed"}
        """The tests that passed in earlier runs."""
        self.ever_failed = {entry["test"] for entry in entries if entry["outcome"] == "failed"}
        """The tests that failed in any earlier run."""
        self._earlier_seconds = entries[-1]["run_seconds"] if entries else 0
        self._began = time.monotonic()

    @property
    def run_seconds(self) -> float:
        """The time of this run, and of each earlier one up to the last test that ended in it."""
        return self._earlier_seconds + time.monotonic() - self._began

    def add(self, test: str, outcome: str, seconds: float) -> None:
        entry = {"test": test, "outcome": outcome, "seconds": round(seconds, 1), "run_seconds": self.run_seconds}
        self.path.parent.mkdir(parents=True, exist_ok=True)
        with self.path.open("a") as file:
            file.write(f"\n{json.dumps(entry)}")  # begins a line even after one that was cut off

    def forget_this_run(self) -> None:
        with suppress(FileNotFoundError):
            os.truncate(self.path, len(self._earlier_text))


def _entries(text: str) -> list[dict]:
    entries = []
    for line in text.splitlines():
        with suppress(json.JSONDecodeError):
            entries.append(json.loads(line))
    return entries
