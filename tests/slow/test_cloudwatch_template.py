"""cfn-lint accepts the alarms for CloudWatch."""

import pytest
from support.command_run import hsmctl
from support.judges import verify_template
from support.world import ACCOUNT, REGION, World


@pytest.mark.slow
def test_cfn_lint_accepts_the_template(tmp_path):
    template = tmp_path / "alarms.json"
    topic = f"arn:aws:sns:{REGION}:{ACCOUNT}:pager"
    assert hsmctl(World(), "metrics", "rules", "--sns-topic", topic, "--out", str(template)).code == 0
    verify_template(template, REGION)
