"""The alerts about keys fire under their own names, and no other alert with them, in `promtool test rules`."""

import json
import re

import pytest
from support.command_run import hsmctl
from support.judges import rule_mismatches
from support.world import World

pytestmark = pytest.mark.slow

CLUSTER = 'cluster="cluster-1",region="us-east-1"'
RUNNING = {
    f"hsmctl_cluster_level{{{CLUSTER}}}": "0x120",
    f'hsmctl_cluster_hsms{{{CLUSTER},state="active"}}': "3x120",
}
CHECKED = {f"hsmctl_last_key_check_time_seconds{{{CLUSTER}}}": "0+60x120"}


def problem(topic: str, cause: str, levels: str = "2x120", hsms: tuple[str, ...] = ("hsm-a",)) -> dict[str, str]:
    labels = f'{CLUSTER},topic="{topic}",about="kek"'
    by_hsm = {f'hsmctl_problem_level{{{labels},cause="{cause}",hsm="{hsm}"}}': levels for hsm in hsms}
    return {**CHECKED, f'hsmctl_finding_level{{{labels},grade="reported"}}': levels, **by_hsm}


CASES = {
    "healthy": (CHECKED, None),
    "lost key": (problem("keys", "missing", hsms=("hsm-a", "hsm-b")), "CloudHsmKeyMissing"),
    "lasting gap": (problem("keys", "lasting-gap"), "CloudHsmKeyCountGap"),
    "different key": (problem("keys", "differs"), "CloudHsmNotInSync"),
    "missing user": (problem("users", "missing"), "CloudHsmNotInSync"),
    "gap of users": (problem("users", "lasting-gap"), "CloudHsmNotInSync"),
    "key being copied": (problem("keys", "copying", "0x120"), None),
    "key seen again": (problem("keys", "missing", "2x30 stale"), None),
    "never checked": ({}, "HsmctlSyncCheckStopped"),
    "checks stopped": (dict.fromkeys(CHECKED, "0+60x10 600x110"), "HsmctlSyncCheckStopped"),
    "only counted": ({f"hsmctl_count_only{{{CLUSTER}}}": "1x120"}, None),
    "one HSM": ({f'hsmctl_cluster_hsms{{{CLUSTER},state="active"}}': "1x120"}, None),
}


@pytest.mark.parametrize("case", CASES)
def test_exactly_one_alert_fires(case, tmp_path):
    values, alert = CASES[case]
    rules = hsmctl(World(), "metrics", "rules").out
    assert alert is None or re.search(rf"alert: {alert}\n", rules)
    (tmp_path / "rules.yml").write_text(rules)
    expected = []
    if alert:
        expected.append({"labels": f'{{alertname="{alert}"}}', "value": 1})
    firing = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "110m",
        "exp_samples": expected,
    }
    series = [{"series": name, "values": levels} for name, levels in {**RUNNING, **values}.items()]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [test]}))
    assert rule_mismatches(tmp_path / "test.yml") == ""
