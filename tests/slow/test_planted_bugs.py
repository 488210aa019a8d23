"""The days that CI runs fail for each planted bug, and for its own reason."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support.year.judge import Verdict
from support.year.planted_bugs import BUGS

pytestmark = pytest.mark.slow
ROOT = Path(__file__).parents[2]


@pytest.mark.release(share=1)
@pytest.mark.parametrize("name", BUGS)
def test_the_days_fail(name, tmp_path):
    bug = BUGS[name]
    shutil.copytree(ROOT / "hsmctl", tmp_path / "hsmctl")
    shutil.copytree(ROOT / "screens", tmp_path / "hsmctl/screens")
    file = tmp_path / "hsmctl" / bug.file
    file.write_text(file.read_text().replace(bug.right, bug.wrong))

    environment = {**os.environ, "PYTHONPATH": str(ROOT / "tests")}
    command = [sys.executable, "-m", "support.year.days"]
    days = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert days.returncode == 0, days.stderr

    verdicts = [Verdict(*fields) for fields in json.loads(days.stdout)]
    evidence = [verdict.evidence for verdict in verdicts if (verdict.count, verdict.kind) == (bug.count, bug.kind)]
    assert any(bug.evidence in text for text in evidence), verdicts
