"""Proves which host serves a cluster, and that cloudhsm-cli and a PKCS#11 library are used only there."""

import json
import re
import time
from contextlib import ExitStack
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import PointedConsoles
from support.initialization.certificates import root
from support.world import CLUSTER, NOW, ZONES, FakeClock, World, aws_context, customer_ca, hsm, lab_context, three_hsms

from hsmctl.aws.cluster import Certificates, HsmState
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry, TokenEntry
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.library_check import LibraryCheck
from hsmctl.host.rules.client_check import UNCONFIGURED, ClientConfiguration, ConfiguredCluster
from hsmctl.host.rules.serving import NotServed, judge_serving
from hsmctl.token.replicas import NoLibrary, cluster_tokens
from hsmctl.token.rules.library_setup import LibrarySetup
from hsmctl.token.rules.replica import Replica

COPY = "cluster-copy2345677"
OWN = "127.16.1.10"
OF_COPY = "127.16.8.10"
GONE = "127.16.7.10"
LIBRARY = "/opt/cloudhsm/lib/libcloudhsm_pkcs11.so"


def copy():
    return replace(three_hsms(), cluster_id=COPY, hsms=(hsm("hsm-ddddddddddd", ZONES[0], OF_COPY),), tags={})


def two_clusters() -> World:
    world = World()
    world.plane.held[COPY] = copy()
    return world


def entry(*addresses: str, cluster_id: str = "") -> ConfiguredCluster:
    return ConfiguredCluster(cluster_id=cluster_id, addresses=addresses)


@pytest.mark.parametrize(
    ("entries", "why"),
    [
        ([entry(OWN)], ""),
        ([entry(GONE, OWN)], ""),
        ([entry(OF_COPY, cluster_id=COPY), entry(OWN, cluster_id=CLUSTER)], ""),
        ([entry(OF_COPY)], f"serves {COPY}"),
        ([entry(OF_COPY, cluster_id=CLUSTER)], f"serves {COPY}"),
        ([entry(OWN, OF_COPY)], f"also has addresses of {COPY}, so either cluster may answer"),
        ([entry(OWN, cluster_id=COPY)], f"is configured for {COPY}"),
        ([entry(GONE, cluster_id=CLUSTER)], f"is configured for {GONE}, where the cluster has no HSM"),
        ([entry(UNCONFIGURED)], "was never configured"),
        ([], "has no configuration for it"),
    ],
)
def test_only_addresses_prove_it(entries: list[ConfiguredCluster], why: str) -> None:
    judged = judge_serving(ClientConfiguration(clusters=tuple(entries)), three_hsms(), [three_hsms(), copy()])
    assert (judged.serves, judged.why) == (not why, why)


def test_an_ipv6_address_counts_and_that_of_a_deleted_hsm_does_not() -> None:
    dual = replace(three_hsms(), hsms=(replace(three_hsms().hsms[0], address6="2001:DB8:0::1"),))
    former = replace(copy(), hsms=(hsm("hsm-ddddddddddd", ZONES[0], OF_COPY, HsmState.DELETED),))
    assert judge_serving(ClientConfiguration(clusters=(entry("2001:db8::1", OF_COPY),)), dual, [former]).serves


def test_another_cluster_counts_although_the_context_does_not_list_it() -> None:
    world = two_clusters()
    world.consoles = PointedConsoles(world.consoles.cluster, app1=(OWN, OF_COPY), app2=(OWN,))
    console = world.hsmctl(replace(aws_context(), clusters=(CLUSTER,))).console
    assert console.chosen_host(CLUSTER) == "app2"
    with pytest.raises(NotServed, match=f"app1 also has addresses of {COPY}"), console.open(CLUSTER, "app1"):
        pytest.fail("the named host was used")


def test_a_host_that_did_not_answer_is_named_beside_one_that_serves_another_cluster() -> None:
    world = two_clusters()
    world.consoles = PointedConsoles(world.consoles.cluster, app1=(OWN,), app2=(OF_COPY,))
    world.consoles.cluster.down["app1"] = Unreachable("app1", "no answer")
    with pytest.raises(Unreachable, match=f"app2 serves {COPY}; app1 could not be asked"):
        world.hsmctl().console.chosen_host(CLUSTER)


def test_a_token_without_a_cluster_means_the_only_cluster() -> None:
    assert World().hsmctl().console.chosen_host("") == "app1"


@pytest.mark.parametrize("via", ["control", "host", "login"])
def test_a_cluster_without_hsms_never_passes(via: str) -> None:
    world = two_clusters()
    world.plane.held[COPY] = replace(copy(), hsms=())
    ran = hsmctl(world, "sync", "check", COPY, "--via", via)
    assert ran.code == ExitCode.UNKNOWN
    assert "has no ACTIVE HSM" in ran.out


def test_client_check_fails_a_component_that_has_addresses_of_two_clusters() -> None:
    world = two_clusters()
    world.clients.hosts["app1"] += (OF_COPY,)
    ran = hsmctl(world, "client", "check", "app1", "--cluster", CLUSTER)
    assert ran.code == ExitCode.NO
    assert f"has addresses of {COPY}" in ran.out


def test_a_host_of_another_cluster_is_not_advised_away_and_fails_no_audit() -> None:
    world = two_clusters()
    world.clients.hosts["app2"] = (OF_COPY,)
    ran = hsmctl(world, "client", "check", "--cluster", CLUSTER)
    assert ran.code == ExitCode.NO
    assert f"serves {COPY}" in ran.out
    assert not re.search("client (fix|configure|install-ca)", ran.out)
    assert "app2" not in hsmctl(world, "status", CLUSTER, "--no-reach").out
    assert hsmctl(world, "posture", "check", CLUSTER, "--rule", "AV-09").code == ExitCode.OK
    plan = hsmctl(world, "client", "fix", "app2", "--cluster", CLUSTER, "--dry-run")
    assert f"app2 serves {COPY} now" in plan.out


def test_a_host_is_to_be_listed_in_the_table_that_its_cluster_has() -> None:
    world = two_clusters()
    world.plane.held[COPY] = replace(copy(), tags={"Name": "copy"})
    world.clients.hosts["app2"] = (OF_COPY,)
    clients = (ClientEntry(name="app1"), ClientEntry(name="app2"))
    context = replace(lab_context(), clients=clients, cluster={"copy": ClusterEntry(clients=())})
    advice = "hsmctl config set cluster.copy.clients "
    assert advice in hsmctl(world, "client", "check", "app2", "--cluster", CLUSTER, context=context).out
    plan = hsmctl(world, "client", "add", "app2", "--cluster", COPY, "--dry-run", context=context)
    assert advice in " ".join(plan.out.split()), plan.err


@pytest.mark.parametrize(
    ("trusted", "speaker"),
    [(["own"], "app1"), (["other", "own"], "app1"), (["damaged"], "app1"), (["other"], "app2"), (["namesake"], "app2")],
)
def test_another_ca_disproves_an_address(trusted: list[str], speaker: str) -> None:
    pems = {
        "own": customer_ca(),
        "other": root("other", NOW).pem,
        "namesake": root("customer", NOW).pem,
        "damaged": "no certificate",
    }
    world = World()
    world.plane.held[CLUSTER] = replace(three_hsms(), certificates=Certificates(cluster=customer_ca()))
    world.consoles = PointedConsoles(world.consoles.cluster, app1=(OWN,), app2=(OWN,))
    world.consoles.cluster.trusted_cas["app1"] = "".join(pems[name] for name in trusted)
    assert world.hsmctl().console.chosen_host(CLUSTER) == speaker


class SkippingClock(FakeClock):
    """Real time, which the programs on a host need, plus what was slept."""

    def monotonic(self) -> float:
        return time.monotonic() + super().monotonic()


class Library:
    """A PKCS#11 library on this machine, with its configuration in a folder."""

    def __init__(self, folder, context: Context | None = None, **token) -> None:
        self.world = two_clusters()
        self.clock = SkippingClock()
        self.file = folder / "cloudhsm-pkcs11.cfg"
        self.context = replace(
            context or aws_context(),
            clients=(ClientEntry(name="local", config_folder=str(folder)),),
            tokens=(TokenEntry(**{"name": "orders", "module": LIBRARY, "cluster": CLUSTER} | token),),
        )
        self.account = lambda: self.world.hsmctl().account
        self._check = LibraryCheck(
            self.context, lambda: HostConnections({}), lambda: self.account(), lambda _: ("local",), self.clock
        )

    def point(self, address: str, cluster_id: str = "", ca_file: str = "") -> None:
        cluster = {"cluster_id": cluster_id, "hsm_ca_file": ca_file, "servers": [{"hostname": address}]}
        self.file.write_text(json.dumps({"clusters": [{"cluster": cluster}]}))

    def refusal(self) -> str:
        (replica,) = cluster_tokens(self.context, CLUSTER)
        try:
            self._check.check(replica, self.clock.monotonic() + 60)
        except Unreachable as error:
            return error.why
        return ""


@pytest.mark.parametrize("cluster", [CLUSTER, ""])
def test_no_login_through_a_library_that_was_switched_to_another_cluster(tmp_path, cluster: str) -> None:
    library = Library(tmp_path, cluster=cluster)
    library.point(OWN)
    assert library.refusal() == ""
    library.point(OF_COPY)
    library.clock.sleep(11)
    assert library.refusal() == f"local serves {COPY}"


def test_no_login_through_a_library_that_trusts_another_ca(tmp_path) -> None:
    library = Library(tmp_path)
    library.world.plane.held[CLUSTER] = replace(three_hsms(), certificates=Certificates(cluster=customer_ca()))
    ca_file = tmp_path / "ca.crt"
    ca_file.write_text(root("other", NOW).pem)
    library.point(OWN, ca_file=str(ca_file))
    assert "CA certificate is not the cluster's" in library.refusal()
    ca_file.write_text(customer_ca())
    assert library.refusal() == ""


def test_the_file_in_the_environment_of_the_token_is_the_one_that_counts(tmp_path) -> None:
    own_file = tmp_path / "own.cfg"
    library = Library(tmp_path, environment={"CLOUDHSM_CONFIG_FILENAME": str(own_file)})
    library.point(OF_COPY)
    library.file.rename(own_file)
    library.point(OWN)
    assert library.refusal() == f"local serves {COPY}"


def test_only_the_library_of_cloudhsm_needs_a_configuration(tmp_path) -> None:
    installed = tmp_path / "libcloudhsm_pkcs11.so"
    assert Library(tmp_path, module=str(installed)).refusal() == "local has no such file"
    installed.touch()
    assert "No such file" in Library(tmp_path, module=str(installed)).refusal()
    assert Library(tmp_path, module="/usr/lib/p11-kit-client.so").refusal() == ""


@pytest.mark.parametrize(("context", "warns"), [(aws_context(), True), (Context(name="only-tokens"), False)])
def test_without_aws_only_a_cluster_id_stops_a_login(tmp_path, caplog, context: Context, warns: bool) -> None:
    def no_aws():
        raise Unreachable("AWS", "no answer")

    library = Library(tmp_path, context)
    library.account = no_aws
    library.point(OF_COPY, COPY)
    assert library.refusal() == "its library is configured for another cluster"
    library.point(OWN)
    assert library.refusal() == ""
    assert ("cannot check that token orders serves" in caplog.text) is warns


def test_the_keys_of_a_cluster_are_not_read_from_the_token_of_another() -> None:
    context = replace(aws_context(), tokens=(TokenEntry(name="orders", module=LIBRARY, cluster=CLUSTER),))
    ran = hsmctl(two_clusters(), "key", "list", COPY, context=context)
    assert (ran.code, ran.out) == (ExitCode.UNKNOWN, "")
    assert f"token orders belongs to {CLUSTER}" in ran.err


def client_with(folder, name: str, *addresses: str, library: bool = True) -> ClientEntry:
    """A host behind `exec` whose client has one cluster for each address."""
    prefix = folder / name
    (prefix / "lib").mkdir(parents=True)
    ids = (CLUSTER, COPY) if len(addresses) > 1 else ("",)
    clusters = [
        {"cluster": {"cluster_id": cluster_id, "servers": [{"hostname": address}]}}
        for cluster_id, address in zip(ids, addresses, strict=True)
    ]
    (prefix / "cloudhsm-cli.cfg").write_text(json.dumps({"clusters": clusters}))
    if library:
        (prefix / "cloudhsm-pkcs11.cfg").write_text(json.dumps({"clusters": clusters}))
        (prefix / "lib" / "libcloudhsm_pkcs11.so").touch()
    return ClientEntry(name=name, exec=("env",), cli=f"{prefix}/bin/cloudhsm-cli", config_folder=str(prefix))


def located(*clients: ClientEntry, account=lambda: two_clusters().hsmctl().account) -> LibrarySetup:
    commands = {client.name: client.exec for client in clients}
    hosts = HostConnections({}, commands=commands)
    check = LibraryCheck(Context(clients=clients), lambda: hosts, account, lambda _: [*commands], SkippingClock())
    search = check.search(Replica.implied(CLUSTER), time.monotonic() + 120, lambda setup, _: setup)
    return World().hsmctl().host_choice.start(search, ExitStack())


def test_the_implied_token_is_on_the_first_host_whose_library_serves_its_cluster(tmp_path) -> None:
    setup = located(
        ClientEntry(name="down", exec=("false",)),
        client_with(tmp_path, "copy", OF_COPY),
        client_with(tmp_path, "cli", OWN, library=False),
        client_with(tmp_path, "own", OWN),
    )
    assert setup.replica.address == f"ssh:own:{tmp_path}/own/lib/libcloudhsm_pkcs11.so"
    assert setup.private_configuration == ""
    assert setup.checks_availability
    assert setup.hsms == 3


def test_a_library_with_several_clusters_gets_a_configuration_with_one(tmp_path) -> None:
    client = client_with(tmp_path, "both", OWN, OF_COPY)
    file = tmp_path / "both" / "cloudhsm-pkcs11.cfg"
    own, other = json.loads(file.read_text())["clusters"]
    file.write_text(json.dumps({"clusters": [other, own], "logging": {"log_level": "info"}}))
    assert json.loads(located(client).private_configuration) == {"clusters": [own], "logging": {"log_level": "info"}}


def test_the_package_is_to_be_installed_on_a_host_of_the_cluster(tmp_path) -> None:
    with pytest.raises(NoLibrary) as raised:
        located(client_with(tmp_path, "copy", OF_COPY, library=False), client_with(tmp_path, "cli", OWN, library=False))
    assert "package cloudhsm-pkcs11 on cli" in raised.value.hint


def test_a_host_that_runs_no_script_is_not_said_to_lack_the_library(tmp_path) -> None:
    (tmp_path / "sh").symlink_to("/bin/false")
    client = ClientEntry(name="mute", exec=("env", f"PATH={tmp_path}:/usr/bin:/bin", "/bin/sh"))
    with pytest.raises(Unreachable, match="cannot read files on mute"):
        located(client)


def test_a_library_without_its_configuration_is_to_be_configured(tmp_path) -> None:
    client = client_with(tmp_path, "own", OWN)
    (tmp_path / "own" / "cloudhsm-pkcs11.cfg").unlink()
    with pytest.raises(NoLibrary, match="its configuration on own cannot be read"):
        located(client)


def test_no_host_is_chosen_without_the_addresses_from_aws(tmp_path) -> None:
    def no_aws():
        raise Unreachable("AWS", "no answer")

    with pytest.raises(Unreachable, match="AWS"):
        located(client_with(tmp_path, "copy", OF_COPY), account=no_aws)


@pytest.mark.parametrize(("address", "token"), [(OWN, "orders"), (OF_COPY, CLUSTER)])
def test_an_entry_without_a_cluster_wins_only_if_its_library_serves_it(tmp_path, address: str, token: str) -> None:
    library = Library(tmp_path, cluster="")
    library.point(address)
    connection = library.world.hsmctl(library.context)
    connection.clock = library.clock
    assert [replica.name for replica in connection.replicas.for_keys(three_hsms())] == [token]


@pytest.mark.parametrize("line", [f"sync check {COPY}", "sync check --all-clusters", f"user list {COPY}"])
def test_a_cluster_without_a_host_is_not_offered_the_host_of_another(line):
    world = two_clusters()
    world.consoles = PointedConsoles(world.consoles.cluster, app1=(OWN,))
    ran = hsmctl(world, *line.split(), context=replace(aws_context(), clients=(ClientEntry(name="app1", host="app1"),)))
    assert "own client host to the context: hsmctl config setup" in ran.out + ran.err
    assert "client configure app1" not in ran.out + ran.err
