"""The cause of a failed step is stored beside its text, and is found in the text of earlier releases."""

import json
from datetime import UTC, datetime

import pytest

from hsmctl.base.errors import Conflict
from hsmctl.change.rules.operation import (
    ChangesRefused,
    FailureCause,
    RefusedOnce,
    apply_record,
    failure_fields,
    new_operation,
)
from hsmctl.change.rules.plan import Plan, Step

STEP = Step(action="create-hsm", says="create an HSM")
PLAN = Plan(
    title="add an HSM", region="", account="", made_at=datetime(2027, 1, 1, tzinfo=UTC), cluster_id=None, steps=(STEP,)
)
FAILURE_KINDS = ("step-failed", "step-hindered")


def cause_after(*records):
    operations = {"op": new_operation("op", PLAN)}
    for record in records:
        apply_record(operations, json.loads(json.dumps({"operation": "op", "number": 1, **record})))
    return operations["op"].steps[0].cause


@pytest.mark.parametrize("kind", FAILURE_KINDS)
@pytest.mark.parametrize(
    ("error", "cause"),
    [(ChangesRefused, FailureCause.CHANGES_REFUSED), (RefusedOnce, FailureCause.REFUSED_ONCE), (Conflict, None)],
)
def test_the_cause_does_not_depend_on_the_wording(kind, error, cause):
    assert cause_after({"kind": kind, **failure_fields(error("any words"))}) is cause


@pytest.mark.parametrize("kind", FAILURE_KINDS)
@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("AWS refuses the change for now: the cluster is busy", FailureCause.CHANGES_REFUSED),
        ("AWS has refused the new HSM in us-east-1a: no capacity", FailureCause.REFUSED_ONCE),
        ("timed out", None),
    ],
)
def test_a_record_of_an_earlier_release_has_the_cause_of_its_text(kind, text, cause):
    assert cause_after({"kind": kind, "error": text}) is cause


@pytest.mark.parametrize(
    "later",
    [
        {"kind": "step-started"},
        {"kind": "step-done", "found": {}},
        {"kind": "step-failed", "error": "timed out"},
        {"kind": "step-hindered", "error": "refused", "cause": "of-a-later-release"},
    ],
)
def test_a_cause_ends_with_its_error(later):
    assert cause_after({"kind": "step-failed", **failure_fields(RefusedOnce("refused"))}, later) is None
