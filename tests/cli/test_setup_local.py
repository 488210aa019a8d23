"""`config setup` on the client host itself."""

from contextlib import contextmanager
from types import SimpleNamespace

import pytest
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import Shape
from support.host.memory_clients import MemoryConsoles
from support.world import CLUSTER

from hsmctl.app.setup import hosts
from hsmctl.app.setup.dialog import Answers, SetupQuestion
from hsmctl.app.setup.draft import Draft, SetupInterview
from hsmctl.host.io.own_address import own_address_towards
from hsmctl.host.rules.client_check import CLI, CLI_FOLDER, ClientConfiguration, ConfiguredCluster
from hsmctl.net.admitted_hosts import AdmittedHost, AdmittedHosts

APP1 = AdmittedHost(name="app1", instance_id="i-0a1b2c3d", interface_id="eni-0a1b2c3d", address="10.0.1.5")
APP2 = AdmittedHost(name="app2", instance_id="i-1a2b3c4d", interface_id="eni-1a2b3c4d", address="10.0.2.5")


class UnconfiguredConsoles(MemoryConsoles):
    def names(self):
        return ()

    @contextmanager
    def open(self, host, cluster_id, config=""):
        configuration = ClientConfiguration(clusters=(ConfiguredCluster(addresses=()),))
        yield SimpleNamespace(version=lambda **_: "5.18.1", configuration=lambda: configuration)


@pytest.fixture
def set_up(tmp_path, monkeypatch):
    def run(*host_options, own_address="192.168.0.7", replies=None, locked="", read_only=False):
        """Set up with these values of --host, and record all other hosts; `replies` are by the question's start."""
        monkeypatch.setattr(hosts, "own_address_towards", lambda _: own_address)
        world = ShapedWorld(Shape(), tmp_path)
        settings = f'region = "{world.plane.region}"\nssh_config = "/dev/null"\nread_only = {str(read_only).lower()}'
        world.config.write_text(f"[context.prod]\n{settings}\n")
        world.consoles = UnconfiguredConsoles(next(iter(world.consoles.served.values())))
        world.clients.locate = lambda _: (CLI, CLI_FOLDER)
        world.clients.inspect = lambda _: SimpleNamespace(
            locked="" if world.context.clients[0].sudo else locked, unlock="set sudo"
        )
        connection = world.hsmctl(world.context, folder=tmp_path)
        connection.outside[AdmittedHosts] = SimpleNamespace(find=lambda _: ([APP1, APP2], []))
        use_settings = connection.use_settings

        def use_settings_in_world(settings):
            use_settings(settings)
            world.stand_in(connection)

        connection.use_settings = use_settings_in_world
        hints = []
        dialog = SimpleNamespace(
            can_ask=replies is not None,
            ask=lambda question: replies[question.text.split()[0]].pop(0),
            tell=lambda _mark, _says, hint="": hints.append(hint),
        )
        interview = SetupInterview(dialog, Answers(hosts=host_options, recorded_hosts=("all",)))
        draft = Draft(connection, {"HSMCTL_CONFIG": str(world.config), "HSMCTL_STATE_HOME": str(tmp_path)})
        hosts.HostSetup(interview, draft, [world.plane.held[CLUSTER]]).run()
        clients = world.context.clients
        sources = {entry.name: entry.source for entry in clients}
        return SimpleNamespace(sources=sources, hints=hints, sudo=clients[0].sudo, has_failed=interview.has_failed)

    return run


ON_APP1 = {"local": APP1.instance_id, "app2": APP2.instance_id}


def test_the_instance_with_this_machines_address_is_not_recorded_a_second_time(set_up):
    assert set_up("local", own_address=APP1.address).sources == ON_APP1


@pytest.mark.parametrize("instance", ["app1", APP1.instance_id, APP1.address])
def test_the_option_names_the_instance_whatever_the_address_suggests(set_up, instance):
    assert set_up(f"local={instance}", own_address=APP2.address).sources == ON_APP1


def test_an_option_that_names_no_instance_fails(set_up):
    assert set_up("local=app9").has_failed


def test_a_machine_that_is_none_of_the_instances_gets_no_source_and_a_hint(set_up):
    result = set_up("local")
    assert result.sources == {"local": "", "app1": APP1.instance_id, "app2": APP2.instance_id}
    assert any("clients.local.source" in hint for hint in result.hints)


@pytest.mark.parametrize(("own_address", "typed"), [(APP1.address, [""]), (APP2.address, ["nonsense", "1"])])
def test_the_operator_is_asked_for_the_instance(set_up, own_address, typed):
    assert set_up("local", own_address=own_address, replies={"Which": typed}).sources == ON_APP1


@pytest.mark.parametrize(("typed", "sudo"), [("y", True), ("", False)])
def test_sudo_is_offered_to_a_login_that_cannot_change_the_client(set_up, typed, sudo):
    result = set_up("local=app1", replies={"Use": [typed]}, locked="this user cannot write")
    assert result.sudo is sudo
    assert ("set sudo" in result.hints) is not sudo


def test_a_read_only_context_is_only_told_of_sudo(set_up):
    assert "set sudo" in set_up("local=app1", replies={}, locked="this user cannot write", read_only=True).hints


def test_a_login_that_can_change_the_client_hears_nothing_of_sudo(set_up):
    assert "set sudo" not in set_up("local=app1", replies={}).hints


@pytest.mark.parametrize(("choices", "answer"), [({}, ""), ({"none": ""}, "none")])
def test_none_is_no_hosts_name_unless_it_is_offered(choices, answer):
    assert SetupQuestion(text="Which?", choices=choices, several=True).answer("none") == answer


def test_the_own_address_is_that_of_the_route():
    assert own_address_towards("127.0.0.1") == "127.0.0.1"
