"""The commands of hsmctl fail in scripts/acceptance, and at least half of the assumptions still get a verdict.

Commands that change nothing, or only keys, fail together: each alone would cost no more. `-s` prints the numbers.
"""

import pytest
from support.acceptance.aws_proxy import json_reply
from support.acceptance.lent_account import lent_account
from support.host.changed_cli import change_program

from acceptance_run.findings import NEVER_CONFIRMED, NEVER_REFUTED, UNTESTABLE, assumption_names
from acceptance_run.steps import STEPS

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("acceptance-failures")]

ALL_STEPS = [step.name for step in STEPS]
DECIDABLE = {*assumption_names()} - UNTESTABLE.keys() - NEVER_REFUTED - NEVER_CONFIRMED
ONLY_AWS = {"metrics", "metric-period", "audit-log", "cloudtrail", "quotas", "old-address", "restored-cluster"}
FAILING = {
    "every command": ".",
    "packages": "^client fix",
    "first cluster up": "^cluster up .*--trust-anchor",
    "verify": "^cluster init verify",
    "second cluster up": "^cluster up .*--ca-key",
    "keys, checks and manifest": "^(key|sync|net|client check|status|recovery) ",
    "doctor": "^doctor",
    "replace": "^hsm replace",
    "park": "^cluster scale --to 0",
    "bring back": "^cluster scale --to 2",
    "restore test": "^backup drill",
}


@pytest.fixture(scope="module")
def lent():
    with lent_account() as made:
        yield made


@pytest.fixture
def account(lent):
    lent.reset()
    before = lent.inventory()
    quotas = json_reply({"Quotas": [{"QuotaName": "Clusters", "Value": 4}, {"QuotaName": "HSMs", "Value": 6}]})
    lent.proxy.answer = lambda request: quotas if request.action == "servicequotas:ListServiceQuotas" else None
    yield lent
    assert lent.inventory() == before
    assert lent.actions_beyond_the_policy() == set()


@pytest.mark.parametrize("name", FAILING)
def test_half_of_the_assumptions_get_a_verdict(account, name):
    assert account.run(steps=ALL_STEPS, failing=FAILING[name]).code == 1
    judged = account.judged()
    not_passed = [step for step, outcome in account.outcomes().items() if outcome != "passed"]
    print(f"\n{name}: {len(judged)} of {len(DECIDABLE)} judged; not passed: {', '.join(not_passed)}")  # noqa: T201
    assert 2 * len(judged) >= len(DECIDABLE)
    assert judged >= ONLY_AWS
    assert account.refuted() == set()
    assert account.changes().count("cloudhsm:CreateHsm") <= 7
    assert account.report["most_hsms"] <= 4


@pytest.mark.parametrize(
    ("name", "changes"),
    [("cli-answers", {'"username"': '"user-name"'}), ("cli-keys", {'"matched_keys"': '"keys"'})],
)
def test_another_answer_of_the_cli_is_refuted_and_loses_no_change(account, name, changes):
    with change_program(account.lab.installation("app1").root / "bin" / "cloudhsm-cli", changes):
        account.run(steps=ALL_STEPS)
    print(f"\n{name}: {len(account.judged())} of {len(DECIDABLE)} judged")  # noqa: T201
    assert name in account.refuted()
    assert 2 * len(account.judged()) >= len(DECIDABLE)
    assert account.judged() >= ONLY_AWS
    assert "it needs" not in account.step("restore-test").get("says", "")


def test_a_cluster_that_nobody_can_activate_still_shows_what_aws_does(account):
    cli = account.lab.installation("app1").root / "bin" / "cloudhsm-cli"
    program = cli.read_text()

    def break_the_cli(request):
        if request.action == "cloudhsm:InitializeCluster":
            cli.write_text('#!/bin/sh\necho "libc.so.6: version \\`GLIBC_2.38\' not found" >&2; exit 1\n')

    account.proxy.answer = break_the_cli
    try:
        account.run(steps=ALL_STEPS)
    finally:
        cli.write_text(program)
    assert "GLIBC_2.38" in account.step("activate")["error"]
    assert account.outcomes()["doctor"] == "passed"
    assert account.judged() >= {"metrics", "metric-period", "cloudtrail", "old-address", "hardware-chain"}
