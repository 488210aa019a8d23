"""One assumption after the other is made false. The report of scripts/acceptance refutes that one, and no other."""

import pytest
from support.acceptance.false_assumptions import FALSE_ON_THE_LAB
from support.acceptance.lent_account import lent_account

from acceptance_run.steps import STEPS

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("acceptance-assumptions")]

JUDGING_STEPS = {
    "old-address": ["new-key", "bring-back"],
    "restored-cluster": ["ready", "empty-restore"],
    "login-refusal": ["wrong-password"],
    "retry-mode": ["ready", "retry-mode", "doctor"],
}
"""The steps that judge an assumption, if `doctor` after a new key is not enough."""


@pytest.fixture(scope="module")
def lent():
    with lent_account() as made:
        yield made


@pytest.fixture
def account(lent):
    lent.reset()
    before = lent.inventory()
    folder = lent.lab.installation("app1").root / "bin"
    programs = {name: (folder / name).read_bytes() for name in ("cloudhsm-cli", "configure-cli")}
    yield lent
    for name, program in programs.items():
        (folder / name).write_bytes(program)
    (lent.config_folder() / "lab.json").unlink(missing_ok=True)
    assert lent.inventory() == before
    assert lent.actions_beyond_the_policy() == set()


@pytest.mark.parametrize("name", [name for name in FALSE_ON_THE_LAB if name not in ("cli-config", "cli-single")])
def test_only_the_false_assumption_is_refuted(account, name):
    FALSE_ON_THE_LAB[name](account)
    assert account.run(steps=JUDGING_STEPS.get(name, ["new-key", "doctor"])).code == 1
    assert account.refuted() == {name}
    assert "skipped" not in account.outcomes().values()


def test_a_cli_that_takes_no_login_from_its_environment_loses_no_change(account):
    FALSE_ON_THE_LAB["cli-single"](account)
    assert account.run(steps=[step.name for step in STEPS]).code == 1
    assert account.refuted() == {"cli-single"}
    assert account.changes().count("cloudhsm:CreateHsm") == 6
    assert account.outcomes()["restore-test"] == "passed"


def test_a_cli_that_ignores_a_named_configuration_is_refuted_and_needs_four_hsms(account):
    FALSE_ON_THE_LAB["cli-config"](account)
    assert account.run(steps=[step.name for step in STEPS]).code == 1
    assert account.refuted() == {"cli-config"}
    assert account.outcomes() == dict.fromkeys([*(step.name for step in STEPS), "clean-up"], "passed")
    assert account.changes().count("cloudhsm:CreateHsm") == 7
    assert account.report["most_hsms"] <= 4
