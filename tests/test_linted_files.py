"""No Python file of the repository escapes ruff."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]


def python_files() -> Iterator[Path]:
    """Files that end in .py or start Python in their first line, outside hidden and generated folders."""
    generated = {line.removesuffix("/") for line in (ROOT / ".gitignore").read_text().splitlines()}
    for folder, folders, names in os.walk(ROOT):
        folders[:] = [name for name in folders if name not in generated and name != ".git"]
        for path in (Path(folder, name) for name in names):
            if path.suffix == ".py" or (not path.suffix and re.match(rb"#!.*python", path.read_bytes())):
                yield path


def test_ruff_checks_every_python_file() -> None:
    arguments = re.search(r'ruff" check --quiet (.+)', (ROOT / "scripts" / "check").read_text())[1].split()
    command = [sys.executable, "-m", "ruff", "check", "--show-files", *arguments]
    checked = set(map(Path, subprocess.check_output(command, cwd=ROOT, text=True).splitlines()))
    escaped = [str(path.relative_to(ROOT)) for path in python_files() if path not in checked]
    assert escaped == [], "name them *.py, or add them to extend-include in pyproject.toml"
