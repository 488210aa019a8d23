"""hsmctl's own parsers with inputs that libFuzzer chooses by coverage, a minute for each.

`tests/support/parsers.py` lists them. Findings stay in `build/fuzz`.
"""

import math
import re
import shlex
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest
from support.forked_runs import ANY, shell
from support.parsers import PARSERS

pytestmark = pytest.mark.slow
FUZZER = Path(__file__).with_name("fuzzer.py")


@pytest.mark.parametrize("name", PARSERS)
def test_no_input_breaks_a_parser(name: str, scale: float, pytestconfig: pytest.Config) -> None:
    if not find_spec("atheris"):
        pytest.skip("atheris is not installed (.venv/bin/pip install -c scripts/constraints.txt -e '.[fuzz]')")
    folder, seconds = pytestconfig.rootpath / "build" / "fuzz" / name, math.ceil(60 * scale)
    command = shlex.join([sys.executable, str(FUZZER), name, str(seconds), str(folder)])
    ended = shell(command, ANY, seconds=seconds + 300)
    assert ended.returncode == 0, ended.stderr[-3000:]
    assert sorted((folder / "findings").iterdir()) == []
    inputs, edges = re.findall(r"^#(\d+)\s.*cov: (\d+)", ended.stderr, re.MULTILINE)[-1]
    print(f"{name}: {int(inputs):,} inputs, {edges} edges")  # noqa: T201
