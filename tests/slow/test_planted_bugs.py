"""The days and the cells that CI runs fail for each planted bug, and for its own reason."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support.outcomes.planted_bugs import CELL_BUGS
from support.outcomes.table import recorded
from support.year.judge import Verdict
from support.year.planted_bugs import BUGS

pytestmark = pytest.mark.slow
ROOT = Path(__file__).parents[2]


def output_with(bug, folder, module, *arguments):
    """Run a module of the tests on a copy of hsmctl that has the bug."""
    shutil.copytree(ROOT / "hsmctl", folder / "hsmctl")
    shutil.copytree(ROOT / "screens", folder / "hsmctl/screens")
    file = folder / "hsmctl" / bug.file
    file.write_text(file.read_text().replace(bug.right, bug.wrong))

    environment = {**os.environ, "PYTHONPATH": str(ROOT / "tests")}
    command = [sys.executable, "-m", module, *arguments]
    ran = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


@pytest.mark.release(share=1)
@pytest.mark.parametrize("name", CELL_BUGS)
def test_a_cell_of_the_sample_changes(name, tmp_path):
    bug = CELL_BUGS[name]
    record = output_with(bug, tmp_path, "support.outcomes.planted_bugs", name)
    assert bug.evidence in record
    assert bug.evidence not in recorded()[bug.cell]


@pytest.mark.release(share=1)
@pytest.mark.parametrize("name", BUGS)
def test_the_days_fail(name, tmp_path):
    bug = BUGS[name]
    verdicts = [Verdict(*fields) for fields in json.loads(output_with(bug, tmp_path, "support.year.days"))]
    evidence = [verdict.evidence for verdict in verdicts if (verdict.count, verdict.kind) == (bug.count, bug.kind)]
    assert any(bug.evidence in text for text in evidence), verdicts
