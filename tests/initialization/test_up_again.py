"""`cluster up` months later: with MFA, a locked user, an added host, or a host that is down."""

from dataclasses import replace

import pytest
from support.host.memory_clients import MemoryConsoles
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.host.rules.client_check import UNCONFIGURED
from hsmctl.initialization.activation import login_test_step
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.subnet_paths import SubnetPath

GROW = (*UP, "--hsms", "4")
SOURCES = {"app1": "10.0.1.5", "app2": "10.0.2.5"}
CLIENTS = tuple(ClientEntry(name=name, host=name, source=source) for name, source in SOURCES.items())
TWO_HOSTS = replace(CONTEXT, kind=ContextKind.AWS, clients=CLIENTS)


class Region(EmptyRegion):
    may_read_interfaces = True

    def _path(self, source, *_):
        return SubnetPath(prefix=Cidr.parse(f"{source}/32"), names=())

    def stand_in(self, connection):
        def deny(*_):
            raise Denied("ec2:DescribeNetworkInterfaces")

        super().stand_in(connection)
        if not self.may_read_interfaces:
            connection.outside[AwsClusterGroups].origins = deny

    def change_user(self, name, **values):
        self.plane.hsms.each(lambda users: users.update({name: replace(users[name], **values)}))

    def forget_an_address(self, host):
        self.clients.hosts[host] = self.clients.hosts[host][1:]

    def stop(self, host):
        self.clients.errors[host] = Unreachable(host, "timed out")
        self.plane.hsms.down[host] = self.clients.errors[host]

    def open_operations(self):
        return self.run("operation", "list", "-o", "name").out.split()


@pytest.fixture
def region(tmp_path):
    region = Region(tmp_path)
    assert region.run(*UP, "--admit", "10.0.1.5/32").code == 0
    return region


@pytest.fixture
def added_host(region):
    region.consoles = MemoryConsoles(region.plane.hsms, *SOURCES)
    region.clients.hosts["app2"] = (UNCONFIGURED,)
    return region


@pytest.fixture
def two_hosts(added_host):
    ran = added_host.run(*UP, context=TWO_HOSTS)
    assert ran.code == 0, ran.err
    return added_host


@pytest.fixture
def failed_check(region):
    region.change_user("app", failures=5)
    assert "did not pass" in region.run(*GROW).err
    return region


def test_an_admin_with_mfa_is_not_logged_in(region):
    region.change_user("admin2", mfa=True)
    region.forget_an_address("app1")
    ran = region.run(*UP)
    assert ran.code == 0, ran.err


def test_an_earlier_plan_that_is_stuck_at_that_login_is_replaced(region):
    region.change_user("admin2", mfa=True)
    plan = region.hsmctl().operations.all()[0].plan
    (cluster_id,) = region.plane.held
    steps = (login_test_step("admin2", "ssm:/hsm/admin2"), plan.steps[-1])
    stuck_plan = replace(plan, cluster_id=cluster_id, steps=steps)
    region.journal.append("operation-started", {"operation": "stuck", "plan": stuck_plan})
    ran = region.run(*UP, "--admit", "10.0.1.5/32")
    assert ran.code == 0, ran.err
    assert region.open_operations() == []


def test_a_user_that_an_hsm_lacks_leaves_no_operation_to_block_its_repair(region):
    del region.plane.hsms.users["first"]["app"]
    region.forget_an_address("app1")
    assert "user repair app" in region.run(*UP).err
    assert region.open_operations() == []


def test_a_locked_user_can_be_unlocked_and_the_check_repeated(failed_check):
    unlocked = failed_check.run("user", "unlock", "app")
    assert unlocked.code == 0, unlocked.err
    assert "found no differences" in failed_check.run(*GROW).out
    assert failed_check.open_operations() == []


def test_the_cure_and_status_say_how_to_repeat_the_check(failed_check):
    (operation_id,) = failed_check.open_operations()
    assert f"operation resume {operation_id}" in failed_check.run("user", "unlock", "app").err
    assert "its last check failed" in failed_check.run("status", "-o", "json").out
    assert failed_check.run("operation", "resume", operation_id).code == 0
    assert "its last check failed" not in failed_check.run("status", "-o", "json").out


@pytest.mark.parametrize("check", [("status",), ("sync", "check", "orders", "--via", "host")])
def test_a_failed_check_is_not_said_to_block_a_repair(failed_check, check):
    (cluster,) = failed_check.plane.held.values()
    hsms = (replace(cluster.hsms[0], state=HsmState.DEGRADED), *cluster.hsms[1:])
    failed_check.plane.held[cluster.cluster_id] = replace(cluster, hsms=hsms)
    advice = failed_check.run(*check, "-o", "json").out
    assert "hsm replace" in advice
    assert "blocks other changes" not in advice


def test_a_failed_check_fails_again_until_it_is_cured(failed_check):
    assert "did not pass" in failed_check.run(*GROW).err


def test_what_went_missing_after_a_failed_check_is_planned_again(failed_check):
    failed_check.change_user("app", failures=0)
    failed_check.forget_an_address("app1")
    assert failed_check.run(*GROW).code == 0
    assert len(failed_check.clients.hosts["app1"]) == 4
    assert failed_check.open_operations() == []


def test_an_added_host_is_admitted(two_hosts):
    assert two_hosts.admitted == ["10.0.1.5/32", "10.0.2.5/32"]
    assert two_hosts.run(*UP, context=TWO_HOSTS).err == ""


def test_somebody_elses_group_is_left_alone_and_every_run_names_the_fix(added_host):
    added_host.rule_text = "managed by Terraform"
    for _ in range(2):
        assert "hsmctl client add app2" in added_host.run(*UP, context=TWO_HOSTS).err
    assert added_host.admitted == ["10.0.1.5/32"]


def test_a_host_whose_rule_was_revoked_is_not_admitted_again(two_hosts):
    two_hosts.admitted.pop()
    two_hosts.forget_an_address("app2")
    assert "hsmctl client add app2" in two_hosts.run(*UP, context=TWO_HOSTS).err
    assert two_hosts.admitted == ["10.0.1.5/32"]


def test_a_main_host_without_a_rule_is_refused_before_it_is_changed(two_hosts):
    two_hosts.admitted.pop(0)
    two_hosts.forget_an_address("app1")
    ran = two_hosts.run(*UP, context=TWO_HOSTS)
    assert ran.code == 5
    assert "--admit 10.0.1.5/32" in ran.err


def test_a_host_that_a_prefix_list_may_admit_causes_no_warning(two_hosts):
    two_hosts.admitted[1] = "pl-0a"
    assert two_hosts.run(*UP, context=TWO_HOSTS).err == ""


def test_a_complete_cluster_needs_no_permission_for_ec2(two_hosts):
    two_hosts.may_read_interfaces = False
    assert two_hosts.run(*UP, context=TWO_HOSTS).code == 0


@pytest.mark.parametrize("words", [UP, GROW])
def test_the_second_host_stands_in_for_the_first(two_hosts, words):
    two_hosts.stop("app1")
    ran = two_hosts.run(*words, context=TWO_HOSTS)
    assert ran.code == 0, ran.err
    assert "app1 is not set up: it cannot be read" in ran.err


def test_a_host_that_is_down_stays_in_the_list_of_the_cluster(two_hosts):
    two_hosts.stop("app1")
    two_hosts.consoles = MemoryConsoles(two_hosts.plane.hsms, *SOURCES, "app3")
    two_hosts.clients.hosts["app3"] = ("10.9.9.9",)
    context = replace(TWO_HOSTS, clients=(*CLIENTS, ClientEntry(name="app3", host="app3")))
    assert "clients app2,app1" in two_hosts.run(*UP, context=context).err


def test_a_host_of_another_cluster_does_not_stand_in(two_hosts):
    two_hosts.stop("app1")
    two_hosts.clients.hosts["app2"] = ("10.9.9.9",)
    assert two_hosts.run(*UP, context=TWO_HOSTS).code == Unreachable.exit_code


def test_a_new_cluster_needs_its_first_host(added_host):
    added_host.plane.held.clear()
    added_host.stop("app1")
    assert added_host.run(*UP).code == Unreachable.exit_code
    assert added_host.plane.held == {}


def delete_user(region, name):
    (cluster_id,) = region.plane.held
    assert region.run("user", "delete", name, "--confirm", cluster_id[-6:]).code == 0


def plan_text(region, *options, **how):
    ran = region.run(*GROW, *options, "--dry-run", **how)
    assert ran.code == 0
    return ran.out + ran.err


def test_a_deleted_admin_does_not_come_back_with_its_old_password(region):
    delete_user(region, "admin2")
    ran = region.run(*UP)
    assert ran.code == 0
    assert "admin2 was deleted and is not created again" in ran.out + ran.err
    assert "admin2" not in region.run("user", "list").out


def test_a_deleted_admin_is_created_on_request(region):
    delete_user(region, "admin2")
    assert "create admin2" in plan_text(region, "--second-sink", "ssm:/hsm/successor")


@pytest.mark.parametrize(
    "creation", [("user", "create", "admin2", "--role", "admin", "--sink"), (*UP, "--second-sink")]
)
def test_an_admin_who_was_created_again_is_not_called_deleted(region, creation):
    delete_user(region, "admin2")
    assert region.run(*creation, "ssm:/hsm/successor").code == 0
    assert "was deleted" not in plan_text(region)


def test_a_deleted_admin_whom_the_context_does_not_name_is_not_mentioned(region):
    delete_user(region, "admin2")
    context = replace(CONTEXT, passwords={"admin": CONTEXT.passwords["admin"]})
    assert "admin2" not in plan_text(region, context=context)


def test_the_deletion_of_another_user_says_nothing_of_the_second_admin(region):
    assert region.run("user", "create", "carol", "--role", "admin", "--sink", "ssm:/hsm/carol").code == 0
    delete_user(region, "carol")
    assert "was deleted" not in plan_text(region)


def test_an_admin_who_was_deleted_from_one_cluster_is_created_in_the_next(region):
    delete_user(region, "admin2")
    region.plane.held.clear()
    assert "create admin2" in plan_text(region, "--switch-client", "retired", "-o", "wide")


def test_a_region_without_a_cluster_leads_to_cluster_up(tmp_path):
    assert "hsmctl cluster up NAME" in EmptyRegion(tmp_path).run("sync", "check").err
