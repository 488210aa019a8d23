"""Client hosts follow the HSMs of their cluster, or the plan says which of them are left behind."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import Ran, hsmctl
from support.world import CLUSTER, HSMS, World, lab_context, three_hsms

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry
from hsmctl.host.rules.client_check import UNCONFIGURED
from hsmctl.net.expected_clients import ExpectedClients

OLD = tuple(hsm.address for hsm in three_hsms().hsms)
CONFIRM = ("--confirm", CLUSTER[-6:])
REPLACE = ("hsm", "replace", HSMS[0], *CONFIRM)
REMOVE = ("hsm", "remove", HSMS[0], *CONFIRM)
UPDATE = "--update-clients"
NO_UPDATE = "--no-update-clients"
OTHER = "cluster-zzzzzzzzzzz"


class Fleet(World):
    folder: Path

    def run(self, *words: str, **settings: bool) -> Ran:
        return hsmctl(self, *words, context=replace(lab_context(), **settings), folder=self.folder)

    def plan(self, *words: str, **settings: bool) -> dict:
        return self.run(*words, "--dry-run", "-o", "json", **settings).document["data"]

    def actions(self, *words: str, **settings: bool) -> list[str]:
        return [step["action"] for step in self.plan(*words, **settings)["steps"] if step["effect"] != "wait"]

    @property
    def addresses(self) -> set[str]:
        return {hsm.address for hsm in self.plane.held[CLUSTER].hsms}

    def add_other_cluster(self) -> None:
        hsm = replace(three_hsms().hsms[0], hsm_id="hsm-zzzzzzzzzzz", address="127.99.0.1")
        self.plane.held[OTHER] = replace(three_hsms(), cluster_id=OTHER, hsms=(hsm,))
        self.clients.hosts["app2"] = ("127.99.0.1",)


@pytest.fixture
def fleet(tmp_path: Path) -> Fleet:
    world = Fleet()
    world.folder = tmp_path
    world.consoles.cluster.further_hsms = lambda: [
        hsm.hsm_id for hsm in world.plane.held[CLUSTER].active_hsms[len(HSMS) :]
    ]
    return world


@pytest.mark.parametrize(
    ("words", "actions"),
    [
        (("hsm", "add"), ["create-hsm", "update-clients"]),
        (REMOVE, ["update-clients", "delete-hsm"]),
        (REPLACE, ["create-hsm", "update-clients", "delete-hsm"]),
        (("cluster", "scale", "--to", "5"), ["create-hsm", "create-hsm", "update-clients"]),
    ],
)
def test_hosts_are_updated_after_adding_and_before_deleting(fleet: Fleet, words: tuple, actions: list) -> None:
    assert fleet.actions(*words, UPDATE) == actions
    ran = fleet.run(*words, UPDATE)
    assert ran.code == 0, ran.err
    assert [set(addresses) for addresses in fleet.clients.hosts.values()] == [fleet.addresses] * 2
    assert "client app2  its addresses are valid" in ran.out


def test_an_address_that_is_kept_is_written_again_at_the_end(fleet: Fleet) -> None:
    fleet.run("hsm", "add", UPDATE)
    actions = fleet.actions(*REPLACE, "--keep-ip", UPDATE)
    assert actions == ["update-clients", "delete-hsm", "create-hsm", "update-clients"]
    assert fleet.run(*REPLACE, "--keep-ip", UPDATE).code == 0
    assert set(fleet.clients.hosts["app1"]) == fleet.addresses


def test_the_setting_is_the_default_of_the_option(fleet: Fleet) -> None:
    assert "update-clients" in fleet.actions("hsm", "add", update_clients=True)
    assert "update-clients" not in fleet.actions("hsm", "add", "--no-update-clients", update_clients=True)


def test_without_updates_no_host_is_touched_and_each_is_named(fleet: Fleet) -> None:
    ran = fleet.run(*REPLACE)
    assert fleet.clients.hosts == {"app1": OLD, "app2": OLD}
    assert f"hsmctl client configure app1 app2 --cluster {CLUSTER}" in ran.err
    assert f"is outdated: hsmctl client configure app2 --cluster {CLUSTER}" in ran.out
    assert "valid HSM address" not in ran.err + fleet.run("status").out


def test_a_stranded_host_is_in_the_title_and_in_status_until_it_is_configured(fleet: Fleet) -> None:
    fleet.clients.hosts["app2"] = OLD[:1]
    plan = fleet.plan(*REMOVE, NO_UPDATE)
    assert plan["title"].endswith("leaving app2 without a valid HSM address")
    assert plan["warnings"][0].startswith("app2 will have NO VALID HSM ADDRESS")
    assert "client app2  needs new addresses" in fleet.run(*REMOVE, NO_UPDATE).out
    status = fleet.run("status", "-o", "nagios")
    assert status.code == 2
    assert "app2 has no valid HSM address" in status.out
    assert fleet.run("client", "configure", "--all").code == 0
    assert "valid HSM address" not in fleet.run("status").out


def test_a_host_that_was_stranded_earlier_is_still_updated(fleet: Fleet) -> None:
    fleet.clients.hosts["app2"] = OLD[:1]
    fleet.run(*REPLACE, NO_UPDATE)
    assert "update-clients" not in fleet.actions("hsm", "remove", HSMS[1])
    fleet.run("hsm", "add", UPDATE)
    assert set(fleet.clients.hosts["app2"]) == fleet.addresses
    assert "app2" not in fleet.run("status").out


@pytest.mark.parametrize("words", [REMOVE, REPLACE])
def test_by_default_only_a_host_that_would_lose_its_last_address_is_updated(fleet: Fleet, words: tuple) -> None:
    fleet.clients.hosts |= {"app2": OLD[:1], "app3": OLD}
    fleet.clients.errors["app3"] = Unreachable("app3", "timed out")
    ran = fleet.run(*words)
    assert ran.code == 0, ran.err
    assert (fleet.clients.hosts["app1"], set(fleet.clients.hosts["app2"])) == (OLD, fleet.addresses)
    assert "VALID HSM ADDRESS" not in ran.err


def test_the_setting_and_the_override_leave_such_a_host_alone(fleet: Fleet) -> None:
    fleet.clients.hosts["app2"] = OLD[:1]
    assert fleet.actions(*REMOVE, update_clients=False) == ["delete-hsm"]
    assert fleet.actions(*REMOVE, "--allow-stale-clients", "later") == ["delete-hsm"]


def _lock(state):
    return replace(state, locked="it needs sudo")


def _take_tools(state):
    return replace(state, components=tuple(replace(component, own_tool=False) for component in state.components))


@pytest.mark.parametrize(("spoil", "options"), [(_lock, ()), (_take_tools, ()), (_take_tools, (UPDATE,))])
def test_a_host_that_cannot_be_updated_keeps_its_last_address(fleet: Fleet, spoil, options: tuple) -> None:
    look = fleet.clients.inspect
    fleet.clients.inspect = lambda host: spoil(look(host)) if host == "app2" else look(host)
    assert fleet.plan(*REMOVE, *options)["ready"]
    fleet.clients.hosts["app2"] = OLD[:1]
    ran = fleet.run(*REMOVE, *options)
    assert (ran.code, fleet.addresses) == (5, set(OLD))
    assert "app2 cannot be updated" in ran.err
    fleet.clients.hosts["app1"] = OLD[:1]
    assert fleet.run(*REMOVE, *options, "--allow-stale-clients", "retired").code == 0
    assert (set(fleet.clients.hosts["app1"]), fleet.clients.hosts["app2"]) == (fleet.addresses, OLD[:1])


@pytest.mark.parametrize("is_locked", [False, True])
def test_no_host_holds_up_a_repair(fleet: Fleet, is_locked: bool) -> None:
    first, *others = three_hsms().hsms
    fleet.plane.held[CLUSTER] = replace(three_hsms(), hsms=(replace(first, state=HsmState.DEGRADED), *others))
    fleet.clients.hosts["app2"] = OLD[:1]
    look = fleet.clients.inspect
    fleet.clients.inspect = lambda host: _lock(look(host)) if is_locked and host == "app2" else look(host)
    ran = fleet.run(*REPLACE, "--repair", "--allow-last-copy", "it is dead")
    assert ran.code == 0, ran.err
    assert set(fleet.clients.hosts["app2"]) == ({OLD[0]} if is_locked else fleet.addresses)


@pytest.mark.parametrize("addresses", [("127.99.0.1",), (OLD[0], "127.99.0.1"), ("192.0.2.1",), (UNCONFIGURED,)])
def test_a_host_that_may_not_serve_the_cluster_is_left_alone(fleet: Fleet, addresses: tuple) -> None:
    fleet.add_other_cluster()
    fleet.clients.hosts["app2"] = addresses
    ran = fleet.run("hsm", "add", CLUSTER, UPDATE)
    assert (ran.code, fleet.clients.hosts["app2"]) == (0, addresses)
    assert ("app2" in ran.err) == (addresses not in (("127.99.0.1",), (UNCONFIGURED,)))


def test_no_hsm_is_deleted_while_a_host_cannot_be_read(fleet: Fleet) -> None:
    fleet.clients.errors["app2"] = Unreachable("app2", "timed out")
    ran = fleet.run(*REPLACE, UPDATE)
    assert (ran.code, fleet.addresses) == (5, set(OLD))
    assert "app2 cannot be updated" in ran.err
    assert fleet.plan("hsm", "add", UPDATE)["ready"]
    ran = fleet.run(*REPLACE, UPDATE, "--allow-stale-clients", "it is retired")
    assert (ran.code, set(fleet.clients.hosts["app1"])) == (0, fleet.addresses)
    assert "client app2  not checked" in ran.out


def test_no_hsm_is_deleted_while_a_host_cannot_be_changed(fleet: Fleet) -> None:
    look = fleet.clients.inspect
    fleet.clients.inspect = lambda host: replace(look(host), locked="it needs sudo" if host == "app2" else "")
    assert not fleet.plan(*REMOVE, UPDATE)["ready"]
    assert "app2 is not updated: it needs sudo" in fleet.run("hsm", "add", UPDATE).err
    assert fleet.clients.hosts["app2"] == OLD


@pytest.mark.parametrize("fails_silently", [False, True])
def test_a_failed_update_stops_before_the_deletion_and_is_resumed(fleet: Fleet, fails_silently: bool) -> None:
    configure = fleet.clients.configure

    def failing(host: str, component: str, options: list[str]) -> None:
        if host == "app2":
            configure(host, component, options)
        elif not fails_silently:
            raise Conflict("app1: configure-cli", "no space left on device")

    fleet.clients.configure = failing
    ran = fleet.run(*REMOVE, UPDATE)
    assert (ran.code, fleet.addresses, fleet.clients.hosts["app2"]) == (6, set(OLD), OLD[1:])
    assert "app1 could not be updated" in ran.err
    fleet.clients.configure = configure
    (operation,) = fleet.hsmctl().operations.all()
    assert fleet.run("operation", "resume", operation.operation_id, *CONFIRM).code == 0
    assert set(fleet.clients.hosts["app1"]) == fleet.addresses == set(OLD[1:])


@pytest.mark.parametrize("words", [REMOVE, ("hsm", "add")])
def test_a_failed_update_is_accepted_only_by_the_override_of_a_resume(fleet: Fleet, words: tuple) -> None:
    fleet.clients.errors["app2"] = Conflict("app2", "it is switched off")
    fleet.clients.configure = lambda *_: None
    override = ("--allow-stale-clients", "retired")
    assert "app1 could not be updated" in fleet.run(*words, UPDATE, *override).err
    resume = ("operation", "resume", fleet.hsmctl().operations.all()[0].operation_id, *CONFIRM)
    assert fleet.run(*resume).code == 6
    ran = fleet.run(*resume, *override)
    assert ran.code == 0, ran.err
    assert "clients not updated  app1" in ran.out


def test_a_client_certificate_survives_a_tool_that_drops_it(fleet: Fleet) -> None:
    configure = fleet.clients.configure

    def dropping(host: str, component: str, options: list[str]) -> None:
        fleet.clients.shown.pop(host, None)
        configure(host, component, options)

    fleet.clients.shown["app1"] = "/app1.crt"
    fleet.clients.configure = dropping
    fleet.run("hsm", "add", UPDATE)
    assert fleet.clients.shown == {"app1": "/app1.crt"}


def test_parking_keeps_the_addresses(fleet: Fleet) -> None:
    plan = fleet.plan("cluster", "scale", "--to", "0", UPDATE)
    assert "update-clients" not in [step["action"] for step in plan["steps"]]
    assert any("the old addresses stay on app1, app2" in warning for warning in plan["warnings"])


@pytest.mark.parametrize("verb", ["configure", "fix"])
def test_several_hosts_or_all_are_changed_in_one_plan(fleet: Fleet, verb: str) -> None:
    fleet.clients.hosts |= {"app1": OLD[:1], "app3": (UNCONFIGURED,), "app4": OLD[:1]}
    fleet.add_other_cluster()
    ran = fleet.run("client", verb, "app1", "app3", "--cluster", CLUSTER)
    assert (ran.code, fleet.clients.hosts["app3"], fleet.clients.hosts["app4"]) == (0, OLD, OLD[:1]), ran.err
    assert f"next: hsmctl client check --cluster {CLUSTER}" in ran.out
    assert "app2 is left out" in fleet.run("client", verb, "--all", "--cluster", CLUSTER).err
    assert (fleet.clients.hosts["app2"], fleet.clients.hosts["app4"]) == (("127.99.0.1",), OLD)
    assert fleet.run("client", verb).code == fleet.run("client", verb, "app1", "--all").code == 2


@pytest.mark.parametrize("verb", ["configure", "fix"])
def test_a_plan_for_all_hosts_goes_on_past_one_that_is_stopped(fleet: Fleet, verb: str) -> None:
    fleet.clients.hosts["app1"] = OLD[:1]
    fleet.clients.errors["app2"] = Unreachable("app2", "timed out")
    ran = fleet.run("client", verb, "--all")
    assert ran.code == 6
    assert fleet.clients.hosts["app1"] == OLD
    assert "app2 did not answer" in ran.err
    assert "client fix app2" in ran.err


def test_a_host_that_refuses_the_login_stops_a_plan_for_all(fleet: Fleet) -> None:
    fleet.clients.errors["app2"] = Denied("app2", "refused")
    assert fleet.run("client", "configure", "--all").code == 5


def test_a_plan_for_all_hosts_is_refused_if_none_answers(fleet: Fleet) -> None:
    fleet.clients.errors.update(dict.fromkeys(fleet.clients.hosts, Unreachable("host", "timed out")))
    assert fleet.run("client", "configure", "--all").code == 5


def test_a_named_host_that_cannot_be_read_stops_a_plan_for_several(fleet: Fleet) -> None:
    fleet.clients.hosts["app1"] = OLD[:1]
    fleet.clients.errors["app2"] = Unreachable("app2", "timed out")
    ran = fleet.run("client", "configure", "app1", "app2")
    assert (ran.code, fleet.clients.hosts["app1"]) == (5, OLD[:1])
    assert "app2 cannot be changed: app2: timed out" in ran.err
    other_hosts = ran.err.split("name only the other hosts: ")[1].splitlines()[0].split()
    assert fleet.run("client", "configure", *other_hosts).code == 0
    assert fleet.clients.hosts["app1"] == OLD


SAME_SIZE = ("cluster", "scale", "--to", "3", UPDATE)
TO_ONE = ("cluster", "scale", "--to", "1", "--allow-outage", "idle", "--allow-single-az", "idle", UPDATE, *CONFIRM)


def test_scaling_to_the_present_size_still_updates_hosts(fleet: Fleet) -> None:
    fleet.clients.hosts["app2"] = OLD[:1]
    assert fleet.run(*SAME_SIZE[:-1]).code == 0
    assert fleet.clients.hosts["app2"] == OLD[:1]
    assert fleet.run(*SAME_SIZE).code == 0
    assert fleet.clients.hosts["app2"] == OLD


def test_updated_hosts_do_not_hide_a_scaling_that_misses_its_size(fleet: Fleet) -> None:
    first, *others = three_hsms().hsms
    fleet.plane.held[CLUSTER] = replace(three_hsms(), hsms=(replace(first, state=HsmState.DEGRADED), *others))
    ran = fleet.run(*SAME_SIZE)
    assert "from 2 to 3 working HSMs" in ran.err
    assert ran.code == 5


def test_an_empty_cluster_is_scaled_to_zero_again(fleet: Fleet) -> None:
    fleet.plane.held[CLUSTER] = replace(three_hsms(), hsms=())
    assert fleet.run("cluster", "scale", "--to", "0", UPDATE).code == 0
    assert fleet.run("operation", "list", "--all").code == 0


@pytest.mark.parametrize("fault", ["unknown addresses", "unreachable", "locked"])
def test_a_host_that_is_left_behind_fails_the_update_and_blocks_no_later_change(fleet: Fleet, fault: str) -> None:
    fleet.clients.hosts["app2"] = ("192.0.2.1",)
    if fault == "unreachable":
        fleet.clients.errors["app2"] = Unreachable("app2", "timed out")
    elif fault == "locked":
        look = fleet.clients.inspect
        fleet.clients.cluster_id = CLUSTER
        fleet.clients.inspect = lambda host: replace(look(host), locked="it needs sudo")
    ran = fleet.run(*SAME_SIZE)
    assert ran.code == 6
    assert "no valid HSM address was found on app2" in ran.err
    assert "app2" in fleet.run("status").out
    assert fleet.run(*SAME_SIZE, "--allow-stale-clients", "it is retired").code == 0


@pytest.mark.parametrize(("tables", "code"), [((CLUSTER,), 0), ((CLUSTER, OTHER), 6), ((), 6)])
def test_unknown_addresses_are_replaced_if_the_host_is_listed_for_this_id_alone(fleet: Fleet, tables, code) -> None:
    fleet.clients.hosts["app2"] = ("192.0.2.1",)
    clients = (ClientEntry(name="app2", host="app2"),)
    cluster = dict.fromkeys(tables, ClusterEntry(clients=("app2",)))
    assert fleet.run("hsm", "add", UPDATE, clients=clients, cluster=cluster).code == code
    assert ("192.0.2.1" in fleet.clients.hosts["app2"]) == bool(code)


@pytest.mark.parametrize("is_on", [True, False])
def test_the_availability_check_is_judged_with_the_number_of_hsms(fleet: Fleet, is_on: bool) -> None:
    fleet.clients.check = is_on
    ran = fleet.run(*TO_ONE)
    assert ran.code == 0, ran.err
    assert ("key availability check" in ran.err) == is_on
    assert ("app1 refuses every key" in fleet.run("status").out) == is_on
    findings = fleet.run("client", "check", "app1", "-o", "json").document["data"]["findings"]
    assert {row["level"] for row in findings if row["what"] == "availability check"} == {"bad" if is_on else "ok"}
    fleet.clients.check = not is_on
    assert ("app1 refuses every key" in fleet.run("status", "--host").out) != is_on
    fleet.plane.held[CLUSTER] = three_hsms()
    assert "refuses every key" not in fleet.run("status").out


def test_an_updated_host_is_still_expected_when_another_cluster_gets_its_old_address(fleet: Fleet) -> None:
    fleet.run("client", "check")
    for hsm_id in HSMS:
        assert fleet.run("hsm", "replace", hsm_id, *CONFIRM, UPDATE).code == 0
    hsm = replace(three_hsms().hsms[0], hsm_id="hsm-zzzzzzzzzzz")
    other = replace(three_hsms(), cluster_id=OTHER, hsms=(hsm,))
    fleet.plane.held[OTHER] = other
    expected = fleet.hsmctl(lab_context(), folder=fleet.folder).use(ExpectedClients)
    assert expected.hosts_of_other_clusters(fleet.plane.held[CLUSTER]) == {}
    assert expected.hosts_of_other_clusters(other) == {"app1": CLUSTER, "app2": CLUSTER}


@pytest.mark.parametrize("addresses", [OLD, OLD[1:]])
def test_a_host_needs_no_address_of_an_hsm_that_is_being_deleted(fleet: Fleet, addresses) -> None:
    leaving, *others = fleet.plane.held[CLUSTER].hsms
    hsms = (replace(leaving, state=HsmState.DELETE_IN_PROGRESS), *others)
    fleet.plane.held[CLUSTER] = replace(fleet.plane.held[CLUSTER], hsms=hsms)
    fleet.clients.hosts["app1"] = addresses
    printed = fleet.run("client", "check", "-o", "json").out + fleet.run("status", "-o", "json").out
    assert "missing: " not in printed
    assert "not in the cluster" not in printed


@pytest.mark.parametrize(("sections", "advised"), [(("orders",), "orders"), (("orders", CLUSTER), CLUSTER)])
def test_hosts_are_to_be_listed_in_the_section_that_applies(fleet: Fleet, sections, advised) -> None:
    fleet.plane.held[OTHER] = replace(three_hsms(), cluster_id=OTHER, hsms=())
    context = replace(lab_context(), cluster=dict.fromkeys(sections, ClusterEntry()))
    expected = fleet.hsmctl(context, folder=fleet.folder).use(ExpectedClients)
    caution, _ = expected.admission_advice(replace(three_hsms(), tags={"Name": "orders"}), "app1")
    assert f"cluster.{advised}.clients" in caution
