"""cfn-lint accepts the alarms for CloudWatch."""

import shutil
import subprocess

import pytest
from support.command_run import hsmctl
from support.unavailable import Unavailable
from support.world import ACCOUNT, REGION, World


@pytest.mark.slow
def test_cfn_lint_accepts_the_template(tmp_path):
    program = shutil.which("cfn-lint")
    if not program:
        raise Unavailable("cfn-lint is not installed (pipx install cfn-lint==1.64.0)")
    template = tmp_path / "alarms.json"
    topic = f"arn:aws:sns:{REGION}:{ACCOUNT}:pager"
    assert hsmctl(World(), "metrics", "rules", "--sns-topic", topic, "--out", str(template)).code == 0
    lint = subprocess.run([program, template, "--regions", REGION], capture_output=True, text=True, check=False)
    assert lint.returncode == 0, lint.stdout + lint.stderr
