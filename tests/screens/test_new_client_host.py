"""A host that is typed into the form is saved in the context, but only if its plan can be made."""

import tomllib
from dataclasses import replace
from pathlib import Path

import pytest
from support.world import World, lab_context

from hsmctl.app.form_fields import FormAnswer
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Unreachable, UsageError
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.password.passwords import Passwords
from hsmctl.screens.state.settings.typed_settings import CA_FILE, HOSTS, TypedSettings

pytestmark = pytest.mark.extended

TYPED = {"host": ("app2",), "ssh": ("ec2-user@10.0.0.8",), "source": ("10.0.0.8",), "sudo": ("yes",)}


def with_new_host(connection, path, values, command):
    """Plan with these values, and confirm."""
    settings = TypedSettings(connection, path)
    try:
        settings.run(values, command)
        settings.save()
    finally:
        settings.drop()


@pytest.mark.parametrize(
    "clients",
    ["", 'clients = [{ name = "app1", host = "app1" }]\n', '[[context.prod.clients]]\nname = "app1"\nhost = "app1"\n'],
    ids=["none", "in one line", "as tables"],
)
def test_it_is_saved_once_after_the_other_hosts(clients: str, tmp_path: Path) -> None:
    path = tmp_path / "config.toml"
    path.write_text(f'[context.prod]  # ours\n{clients}\n[context.test]\nregion = "eu-west-1"\n')
    connection = World().hsmctl(replace(lab_context(), name="prod"))
    for _ in range(2):
        with_new_host(connection, path, TYPED, FormAnswer)
    saved = tomllib.loads(path.read_text())["context"]["prod"]["clients"]
    assert saved[-1] == {"name": "app2", "host": "10.0.0.8", "user": "ec2-user", "source": "10.0.0.8", "sudo": True}
    assert len(saved) == 1 + bool(clients)
    assert "# ours" in path.read_text()
    assert connection.context.clients[-1].name == "app2"
    with pytest.raises(UsageError, match="other settings"):
        with_new_host(connection, path, {**TYPED, "sudo": ()}, FormAnswer)


def test_the_host_of_a_restore_serves_the_new_cluster_alone(tmp_path: Path) -> None:
    path = tmp_path / "config.toml"
    path.write_text("[context.prod]\n")
    connection = World().hsmctl(replace(lab_context(), name="prod"))
    earlier_hosts = connection.context.clients
    for name in ("orders copy", "orders copy", "renamed"):
        with_new_host(connection, path, {**TYPED, "name": (name,), "backup": ("backup-a2b3c4d5e6f",)}, FormAnswer)
    saved = tomllib.loads(path.read_text())["context"]["prod"]
    assert saved["cluster"] == {"orders copy": {"clients": ["app2"]}, "renamed": {"clients": ["app2"]}}
    assert len(saved["clients"]) == 1
    assert [host.name for host in connection.context_of("renamed").clients] == ["app2"]
    assert connection.context_of("orders").clients == earlier_hosts


def test_a_host_is_not_saved_twice_if_the_table_cannot_be_written(tmp_path: Path) -> None:
    path = tmp_path / "config.toml"
    path.write_text("[context.prod]\ncluster = {}\n")
    connection = World().hsmctl(replace(lab_context(), name="prod"))
    for _ in range(2):
        with pytest.raises(UsageError, match="not a cluster ID"):
            with_new_host(
                connection, path, {**TYPED, "name": ("cluster-X",), "backup": ("backup-a2b3c4d5e6f",)}, FormAnswer
            )
    assert len(tomllib.loads(path.read_text())["context"]["prod"]["clients"]) == 1
    assert not connection.context.cluster


def test_a_host_that_does_not_answer_is_not_kept(tmp_path: Path) -> None:
    def fail() -> FormAnswer:
        raise Unreachable("app2", "no answer", "ssh app2")

    path = tmp_path / "config.toml"
    path.write_text("[context.prod]\n")
    context = replace(lab_context(), name="prod")
    connection = World().hsmctl(context)
    with pytest.raises(Unreachable):
        with_new_host(connection, path, TYPED, fail)
    assert (path.read_text(), connection.context) == ("[context.prod]\n", context)


def test_planning_again_keeps_what_the_connection_has_opened(tmp_path: Path) -> None:
    path = tmp_path / "config.toml"
    path.write_text("[context.prod]\n")
    connection = World().hsmctl(replace(lab_context(), name="prod"))
    with_new_host(connection, path, TYPED, FormAnswer)
    service = connection.use(Passwords)
    with_new_host(connection, path, TYPED, FormAnswer)
    assert connection.use(Passwords) is service


def test_only_the_confirmed_choice_of_hosts_is_saved(tmp_path: Path) -> None:
    path = tmp_path / "config.toml"
    path.write_text("[context.prod]\n")
    connection = World().hsmctl(replace(lab_context(), name="prod"))
    with_new_host(connection, path, TYPED, FormAnswer)
    before = (path.read_text(), connection.context)
    settings = TypedSettings(connection, path)
    settings.run({"name": ("typo",), HOSTS: ("app2",)}, FormAnswer)
    assert [host.name for host in connection.context_of("typo").clients] == ["app2"]
    settings.drop()
    assert (path.read_text(), connection.context) == before
    with pytest.raises(UsageError, match="no host app9"):
        settings.run({"name": ("billing",), HOSTS: ("app9",)}, FormAnswer)
    settings.run({"name": ("billing",), HOSTS: ("app2",), CA_FILE: ("/ca.pem",)}, FormAnswer)
    settings.save()
    tables = tomllib.loads(path.read_text())["context"]["prod"]["cluster"]
    assert tables == {"billing": {"clients": ["app2"], "customer_ca": "/ca.pem"}}


@pytest.mark.parametrize("text", ["", "[context.prod]\n"])
def test_no_table_names_a_host_that_the_file_lacks(tmp_path: Path, text: str) -> None:
    path = tmp_path / "config.toml"
    path.write_text(text)
    connection = World().hsmctl(replace(lab_context(), name="prod", clients=(ClientEntry(name="app1"),)))
    with_new_host(connection, path, {"name": ("billing",), HOSTS: ("app1",)}, FormAnswer)
    assert path.read_text() == text
    assert connection.context.cluster["billing"].clients == ("app1",)


@pytest.mark.parametrize(
    ("hint", "is_saved"), [(Command("client configure", "app2", cluster="orders"), True), ("install it on app2", False)]
)
def test_a_refused_host_is_saved_only_if_the_advice_needs_it(tmp_path: Path, hint: str, is_saved: bool) -> None:
    def refuse() -> FormAnswer:
        raise Conflict("app2", "it is not ready", hint)

    path = tmp_path / "config.toml"
    path.write_text("[context.prod]\n")
    with pytest.raises(Conflict) as raised:
        with_new_host(World().hsmctl(replace(lab_context(), name="prod")), path, TYPED, refuse)
    assert ("app2" in path.read_text()) is is_saved
    assert ("app2 is now saved" in raised.value.hint) is is_saved
