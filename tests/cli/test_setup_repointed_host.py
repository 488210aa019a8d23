"""`config setup` and a host that has the addresses of one cluster under the id of another."""

from contextlib import contextmanager
from types import SimpleNamespace

import pytest
from support.healthy.shaped_world import SECOND_CLUSTER, ShapedWorld
from support.healthy.shapes import Shape
from support.host.memory_clients import MemoryConsoles
from support.world import CLUSTER

from hsmctl.app.setup.dialog import Answers
from hsmctl.app.setup.draft import Draft, SetupInterview
from hsmctl.app.setup.hosts import HostSetup
from hsmctl.host.rules.client_check import CLI, CLI_FOLDER, ClientConfiguration, ConfiguredCluster
from hsmctl.host.rules.skipped_hosts import HostDown
from hsmctl.net.admitted_hosts import AdmittedHost, AdmittedHosts


class RepointedConsoles(MemoryConsoles):
    def names(self):
        return ()

    @contextmanager
    def open(self, host, cluster_id, config=""):
        entry = ConfiguredCluster(cluster_id=CLUSTER, addresses=self.cluster.addresses)
        yield SimpleNamespace(
            version=lambda **_: "5.18.1", configuration=lambda: ClientConfiguration(clusters=(entry,))
        )


@pytest.fixture
def hints():
    return []


@pytest.fixture
def locate():
    return lambda _: (CLI, CLI_FOLDER)


def without_ssh(_):
    raise HostDown("app2 cannot be reached", "it timed out", "ssh app2 true")


@pytest.fixture
def world(tmp_path, hints, locate):
    """A world after the setup of a host that both clusters admit."""
    world = ShapedWorld(Shape(second_password="another password"), tmp_path)
    world.config.write_text(f'[context.prod]\nregion = "{world.plane.region}"\nssh_config = "/dev/null"\n')
    world.consoles = RepointedConsoles(world.consoles.served["billing1"])
    world.clients.locate = locate
    connection = world.hsmctl(world.context, folder=tmp_path)
    host = AdmittedHost(name="app2", instance_id="i-0a1b2c3d", interface_id="eni-0a1b2c3d", address="127.0.0.1")
    connection.outside[AdmittedHosts] = SimpleNamespace(find=lambda _: ([host], []))
    use_settings = connection.use_settings

    def use_settings_in_world(settings):
        use_settings(settings)
        world.stand_in(connection)

    connection.use_settings = use_settings_in_world
    dialog = SimpleNamespace(can_ask=False, ask=lambda _: "", tell=lambda _mark, _says, hint="": hints.append(hint))
    draft = Draft(connection, {"HSMCTL_CONFIG": str(world.config), "HSMCTL_STATE_HOME": str(tmp_path)})
    HostSetup(SetupInterview(dialog, Answers(hosts=("app2",))), draft, list(world.plane.held.values())).run()
    return world


def test_it_is_listed_only_under_the_cluster_of_its_addresses(world):
    sections = [name for name, section in world.context.cluster.items() if section.clients]
    assert sections == [SECOND_CLUSTER]


def test_it_is_to_be_checked_against_that_cluster(world, hints):
    assert f"hsmctl client check app2 --cluster {SECOND_CLUSTER}" in hints


@pytest.mark.parametrize("locate", [without_ssh])
def test_a_host_that_ssh_does_not_reach_may_need_session_manager(world, hints):
    assert "ssh app2 true; if port 22 is closed, use Session Manager: hsmctl help client-hosts" in hints
