"""What `client add`, `configure` and `install-ca` refuse, and the failures that they do not report as done."""

from dataclasses import replace

import pytest
from support.changes.meanwhile import Pause
from support.changes.scenes import Scene, run
from support.initialization.certificates import root
from support.world import CLUSTER, NOW, three_hsms

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.host.rules.client_check import ClientConfiguration, ConfiguredCluster

ADD = f"client add app1 --cluster {CLUSTER} --ca ca.pem"
CONFIGURE = f"client configure app1 --cluster {CLUSTER}"
INSTALL_CA = f"client install-ca app1 --cluster {CLUSTER} --ca ca.pem"
OTHER = "cluster-b2b3c4d5e6f"
OTHER_ADDRESS = "10.9.9.9"
OURS = ConfiguredCluster(cluster_id=CLUSTER, addresses=tuple(hsm.address for hsm in three_hsms().hsms), ca_file="/ca")
THEIRS = ConfiguredCluster(cluster_id=OTHER, addresses=(OTHER_ADDRESS,), ca_file="/other")
OUTDATED = ("10.8.8.8",)


@pytest.fixture
def world(tmp_path):
    """The host app1 has outdated addresses."""
    with Scene("").set_up(tmp_path / "world") as world:
        world.clients.ca = root("customer", NOW).pem
        (world.folder / "ca.pem").write_text(world.clients.ca)
        world.clients.hosts["app1"] = OUTDATED
        yield world


def change_cluster(world, **changes):
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], **changes)


def change_host(world, **changes):
    inspect = world.clients.inspect
    world.clients.inspect = lambda host: replace(inspect(host), **changes)


def change_components(world, **changes):
    components = world.clients.inspect("app1").components
    change_host(world, components=tuple(replace(component, **changes) for component in components))


def configure_for(world, *entries, **changes):
    change_components(world, configuration=ClientConfiguration(clusters=entries), **changes)


def without_hsms(world):
    change_cluster(world, hsms=())


def serving_another_cluster(world):
    other_hsm = replace(three_hsms().hsms[0], hsm_id="hsm-zzzzzzzzzzz", address=OTHER_ADDRESS)
    world.plane.held[OTHER] = replace(three_hsms(), cluster_id=OTHER, hsms=(other_hsm,), tags={})
    world.clients.hosts["app1"] = (OTHER_ADDRESS,)


def set_up_before_initialization(world):
    change_cluster(world, state=ClusterState.UNINITIALIZED)
    world.clients.hosts["app1"] = OURS.addresses


def tunnel_beside_outdated_addresses(world):
    cli, library = world.clients.inspect("app1").components
    tunnel = ClientConfiguration(clusters=(replace(OURS, addresses=("127.0.0.1",)),))
    change_host(world, components=(replace(cli, configuration=tunnel), library))


def without_sudo(world):
    change_host(world, locked="sudo: a password is required")


def two_clusters_and_a_certificate(world):
    world.clients.files["/c"] = root("client", NOW).pem
    configure_for(world, OURS, THEIRS)


def only_other_clusters(world):
    configure_for(world, THEIRS, replace(THEIRS, cluster_id="cluster-c2b3c4d5e6f"))


def damaged_configuration(world):
    change_components(world, configuration=None, is_damaged=True, problem="it is not JSON")


def text_as_certificate(world):
    world.clients.files["/c"] = "a note"


def without_ca_file(world):
    change_host(world, ca_files={})


def key_in_ca_file(world):
    world.clients.ca = f"-----BEGIN PRIVATE KEY-----\n{'A' * 64}\n-----END PRIVATE KEY-----\n"


def relative_ca_without_a_tool(world):
    configure_for(world, replace(OURS, ca_file="ca.crt"), own_tool=False)
    change_host(world, ca_files={"ca.crt": ""})


@pytest.mark.parametrize(
    ("line", "prepare", "code", "why"),
    [
        (ADD, without_hsms, ExitCode.CONFLICT, "has no ACTIVE HSM"),
        (ADD, set_up_before_initialization, ExitCode.CONFLICT, "is set up already"),
        (ADD, serving_another_cluster, ExitCode.CONFLICT, "to switch it first"),
        (ADD, tunnel_beside_outdated_addresses, ExitCode.CONFLICT, "connects through a tunnel"),
        (ADD, without_sudo, ExitCode.DENIED, "a password is required"),
        (CONFIGURE, without_sudo, ExitCode.DENIED, "a password is required"),
        (CONFIGURE, without_hsms, ExitCode.CONFLICT, "there is no address to configure"),
        (CONFIGURE, only_other_clusters, ExitCode.CONFLICT, "does not accept addresses"),
        (CONFIGURE, damaged_configuration, ExitCode.CONFLICT, "it is not JSON"),
        (
            f"{CONFIGURE} --client-cert /c --client-key /k",
            two_clusters_and_a_certificate,
            ExitCode.CONFLICT,
            "does not accept a certificate",
        ),
        (f"{CONFIGURE} --client-cert /c --client-key /k", text_as_certificate, ExitCode.CONFLICT, "not a certificate"),
        (f"{CONFIGURE} --client-cert '/c d' --client-key /k", text_as_certificate, ExitCode.USAGE, "with a blank"),
        (f"{CONFIGURE} --client-cert c --client-key /k", text_as_certificate, ExitCode.USAGE, "the path is relative"),
        (INSTALL_CA, key_in_ca_file, ExitCode.CONFLICT, "it holds a private or secret key"),
        (INSTALL_CA, without_ca_file, ExitCode.CONFLICT, "no CA file configured"),
        (INSTALL_CA, relative_ca_without_a_tool, ExitCode.CONFLICT, "its path is relative"),
    ],
)
def test_a_host_that_cannot_be_set_up_is_refused(world, line, prepare, code, why):
    prepare(world)
    before = dict(world.clients.hosts)
    ran = run(world, line)
    assert why in ran.err
    assert ran.code == code
    assert world.clients.hosts == before


def test_hosts_of_other_clusters_leave_nothing_to_configure(world):
    serving_another_cluster(world)
    world.clients.hosts["app2"] = (OTHER_ADDRESS,)
    ran = run(world, f"client configure --all --cluster {CLUSTER}")
    assert "nothing to change" in ran.err
    assert ran.code == ExitCode.CONFLICT


@pytest.mark.parametrize(
    ("meanwhile", "why"),
    [(serving_another_cluster, "new since the plan was made"), (without_hsms, "there is no address to write")],
)
def test_no_address_is_written_if_the_plan_no_longer_fits(world, meanwhile, why):
    ran = run(world, CONFIGURE, Pause(lambda: meanwhile(world)))
    assert why in ran.err
    assert world.clients.hosts["app1"] in (OUTDATED, (OTHER_ADDRESS,))


def test_a_configure_tool_that_changes_nothing_is_not_reported_as_done(world):
    world.clients.configure = lambda *_: None
    ran = run(world, CONFIGURE)
    assert "the configuration is still wrong" in ran.err
    assert ran.code == ExitCode.PARTIAL


def test_an_added_host_that_does_not_connect_is_not_reported_as_done(world):
    world.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli", "HSM is disconnected")
    ran = run(world, ADD)
    assert "is configured, but does not connect to every HSM" in ran.err
    assert ran.code != ExitCode.OK
