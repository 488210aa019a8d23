"""`status --all` has the problems of a sync check and of every client host, each once."""

import re
from dataclasses import replace

import pytest
from support.answers.situations import (
    TWO_HOSTS,
    Situation,
    change_attribute,
    check_keys,
    leave_group,
    lock_user,
    miss_key,
    miss_user,
    outdate_client,
    replace_client_ca,
)
from support.cluster.plan_world import STORE
from support.command_run import hsmctl
from support.healthy.shapes import PASSWORD
from support.world_faults import healthy

from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.host.rules.skipped_hosts import HostDown

pytestmark = pytest.mark.extended

FAULTS = {
    miss_key: "Key db-kek is missing",
    change_attribute: "Key db-kek differs",
    miss_user: "User auditor is missing",
    lock_user: "User billing is locked",
    outdate_client: "client app2, addresses",
}


def world_after(folder, *events, shape=TWO_HOSTS):
    return Situation("", events, shape, most_words=0).world(folder)


def problems(ran):
    return [line for line in ran.out.splitlines()[1:] if re.match(r"[×▲?] \S", line)]


def check_everything(world):
    return world.run("status", "--all")


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("earlier", [(), (check_keys, check_everything)], ids=["first check", "after others"])
def test_a_fault_is_one_problem(tmp_path, fault, earlier):
    ran = check_everything(world_after(tmp_path, fault, *earlier))
    assert ran.code == ExitCode.NO
    (problem,) = problems(ran)
    assert FAULTS[fault] in problem


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_is_reported_although_nothing_can_be_stored(tmp_path, fault):
    def fail(*_):
        raise Unreachable("history", "the disk is full")

    world = world_after(tmp_path, fault)
    world.history.change_memory = fail
    assert FAULTS[fault] in check_everything(world).out


def test_a_plain_status_keeps_what_it_found_until_it_is_fixed(tmp_path):
    world = world_after(tmp_path, replace_client_ca, check_everything)
    assert world.run("status").code == ExitCode.NO
    world.clients.ca = world.cluster.certificates.cluster
    assert check_everything(world).code == ExitCode.OK


def test_a_host_that_does_not_answer_is_unknown(tmp_path):
    world = world_after(tmp_path)
    world.contents.down["app1"] = world.clients.errors["app1"] = HostDown("app1", "timed out")
    ran = check_everything(world)
    assert ran.code == ExitCode.PARTIAL
    (problem,) = problems(ran)
    assert "client app1" in problem


def test_a_blocked_path_explains_why_its_host_does_not_connect(tmp_path):
    world = world_after(tmp_path, leave_group)
    world.contents.down["app2"] = Unreachable("cloudhsm-cli on app2", "no HSM answers")
    (problem,) = problems(check_everything(world))
    assert "app2 cannot reach" in problem


def test_an_error_of_the_set_up_explains_why_its_host_does_not_connect(tmp_path):
    world = world_after(tmp_path, outdate_client)
    world.contents.down["app2"] = Unreachable("cloudhsm-cli on app2", "no HSM answers")
    (problem,) = problems(check_everything(world))
    assert "addresses" in problem


def test_a_host_that_does_not_connect_for_no_known_reason_is_a_problem(tmp_path):
    world = world_after(tmp_path)
    world.contents.down["app2"] = Unreachable("cloudhsm-cli on app2", "no HSM answers")
    (problem,) = problems(check_everything(world))
    assert "cannot connect" in problem


def test_that_no_host_can_be_used_is_no_further_problem(tmp_path):
    world = world_after(tmp_path, replace_client_ca, shape=replace(TWO_HOSTS, hosts=("app1",)))
    world.contents.down["app1"] = Unreachable("cloudhsm-cli on app1", "certificate verify failed")
    ran = check_everything(world)
    (problem,) = problems(ran)
    assert "is not the cluster's CA" in problem
    assert "were not listed" in ran.out


def test_a_warning_of_the_client_check_is_one_unless_it_may_be_intended(tmp_path):
    world = world_after(tmp_path)
    world.clients.check = False
    assert check_everything(world).code == ExitCode.OK
    world.clients.versions["app1"] = "5.9.0"
    assert "no longer supported" in check_everything(world).out


def test_the_host_of_another_cluster_is_no_problem(tmp_path):
    ran = check_everything(world_after(tmp_path, shape=replace(TWO_HOSTS, second_password=PASSWORD)))
    assert ran.out.startswith("✓ No problems in 2 clusters\n")


def test_without_a_client_host_it_says_what_was_only_counted(tmp_path):
    ran = check_everything(world_after(tmp_path, shape=replace(TWO_HOSTS, hosts=())))
    assert "Without a usable client host" in ran.out


def test_a_password_that_is_not_stored_is_asked_for():
    world = healthy()
    hsmctl(world, "status", "--all", context=world.context)
    assert world.consoles.cluster.attempts == ["crypto_user"]


@pytest.mark.parametrize("output", ["table", "nagios", "json"])
def test_the_answer_leads_to_the_comparison_of_a_key_store_with_its_cluster(tmp_path, output):
    world = world_after(tmp_path)
    world.estate.stores = (STORE, replace(STORE, store_id="cks-2", cluster_id="cluster-another0000"))
    answer = world.run("status", "--all", "-o", output).out
    assert re.search(r'(?m)hsmctl kms key list cks-1 --compare[\w -]*("|\||$)', answer)
    assert "cks-2" not in answer
