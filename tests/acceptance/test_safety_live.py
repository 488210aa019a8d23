"""scripts/acceptance in an account with other clusters. After every test the account and the hosts are as before."""

import json
import signal

import pytest
from support.acceptance.aws_proxy import error_reply, json_reply
from support.acceptance.lent_account import lent_account

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def lent():
    with lent_account() as made:
        yield made


@pytest.fixture
def account(lent):
    lent.reset()
    before = lent.inventory()
    yield lent
    assert lent.inventory() == before
    assert lent.actions_beyond_the_policy() == set()


def answer(account, action, reply):
    account.proxy.answer = lambda request: reply if request.action == action else None


def signal_at_the_first_order(account, number):
    def send(request):
        reply = request.ask_lab()
        if request.action == "cloudhsm:CreateHsm":
            account.process.send_signal(number)
        return reply

    account.proxy.answer = send


def test_without_the_word_it_only_shows_the_price(account):
    ran = account.run("yes")
    assert ran.code == 2
    assert "Price: about 19 USD" in ran.text
    assert account.changes() == []


def test_a_host_of_another_cluster_is_refused(account):
    ran = account.run(words=account.arguments("app2"))
    assert "app2 is configured for another cluster" in ran.text
    assert account.changes() == []


def test_a_quota_without_room_for_a_repair_is_refused(account):
    quotas = [{"QuotaName": "Clusters", "Value": 4}, {"QuotaName": "HSMs", "Value": 4}]
    answer(account, "servicequotas:ListServiceQuotas", json_reply({"Quotas": quotas}))
    assert "would leave none for a repair" in account.run().text
    assert account.changes() == []


def test_a_role_that_could_not_clean_up_is_refused(account):
    answer(account, "cloudhsm:DeleteHsm", error_reply("AccessDeniedException"))
    assert "the clean-up needs cloudhsm:DeleteHsm" in account.run().text
    assert account.changes() == []


def test_it_cleans_up_after_ctrl_c(account):
    signal_at_the_first_order(account, signal.SIGINT)
    assert account.run().code == 1
    assert account.outcomes()["first-hsm"] == "failed"
    assert account.outcomes()["clean-up"] == "passed"


def test_after_a_kill_it_starts_nothing_until_all_is_deleted(account):
    signal_at_the_first_order(account, signal.SIGKILL)
    assert account.run().code == -signal.SIGKILL
    account.proxy.requests.clear()
    assert account.run("no create").code == 3
    assert account.changes() == []

    answer(account, "cloudhsm:DeleteHsm", error_reply("AccessDeniedException"))
    denied = account.run("delete create")
    assert denied.code == 3
    assert "Left, at 1.60 USD per hour: hsm-" in denied.text

    account.proxy.answer = lambda _: None
    assert "(unknown) could not be found" in account.run("delete", words=["--clean-up", "--profile=unknown"]).text
    assert account.run("delete", words=["--clean-up"]).code == 0


def test_a_host_that_serves_another_cluster_by_now_is_not_put_back(account):
    assert account.run(steps=["packages"], killed_after="packages").code == -signal.SIGKILL
    configuration = account.config_folder() / "cloudhsm-cli.cfg"
    unused = configuration.read_text()
    in_use = json.dumps(json.loads((account.config_folder("app2") / "cloudhsm-cli.cfg").read_text()))
    configuration.write_text(in_use)
    account.run("delete", words=["--clean-up"])
    assert configuration.read_text() == in_use
    configuration.write_text(unused)


def test_a_failed_step_stops_only_the_steps_that_need_it(account):
    def refuse_the_replacement(request):
        if request.action == "cloudhsm:CreateHsm" and account.changes().count(request.action) > 2:
            return error_reply("CloudHsmInvalidRequestException", f"no capacity for {request.body.decode()}")
        return None

    account.proxy.answer = refuse_the_replacement
    assert account.run(steps=["new-hsm", "park"]).code == 1
    not_passed = {name: outcome for name, outcome in account.outcomes().items() if outcome != "passed"}
    assert not_passed == {"replace": "failed", "new-hsm": "skipped"}
    assert "cluster-" not in json.dumps(account.report["steps"])
