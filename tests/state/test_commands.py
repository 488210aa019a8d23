"""The answers of `team`, and the IAM policy for a shared state."""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest
from support.schema_check import validate
from support.state.team_world import SHARED
from support.world import CLUSTER, lab_context

from hsmctl.base.errors import ExitCode
from hsmctl.state.io import s3_bucket

CHANGES = [("unlock", CLUSTER, "--reason", "stuck"), ("offline", "--reason", "outage")]


@pytest.mark.parametrize("words", [("status",), *CHANGES])
def test_an_answer_matches_its_schema(machine, run, words):
    with machine("a").locks.hold(CLUSTER):
        document = run("b", "team", *words, "-o", "json").document
    validate(document, f"team.{words[0]}@1")


@pytest.mark.parametrize("words", CHANGES)
def test_a_change_needs_a_shared_state_a_reason_and_a_context_that_allows_it(run, words):
    assert "hsmctl help team" in run("a", "team", *words, context=lab_context()).err
    assert run("a", "team", *words[:-1], " ").code == ExitCode.USAGE
    assert run("a", "team", *words, context=replace(SHARED, read_only=True)).code == ExitCode.DENIED


@pytest.mark.parametrize(("role", "folders"), [("viewer", ["checks"]), ("scaler", ["checks", "journal", "locks"])])
def test_a_policy_allows_exactly_the_calls_to_s3(run, role, folders):
    statements = json.loads(run("a", "iam", "policy", role).out)["Statement"]
    called = set(re.findall(r'aws_errors\("(s3:\w+)', Path(s3_bucket.__file__).read_text()))
    assert {action for each in statements for action in each["Action"] if action.startswith("s3:")} == called
    written = [arn for each in statements if "s3:PutObject" in each["Action"] for arn in each["Resource"]]
    assert written == [f"arn:aws:s3:::acme-ops/hsmctl/{folder}/*" for folder in folders]
