"""Proves that the client on hosts is compared with the cluster, and configured by plans that check the result."""

from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import MemoryConsoles
from support.initialization import certificates
from support.world import CLUSTER, NOW, World, lab_context

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry

CA = certificates.root("customer", NOW).pem
SOON = certificates.root("customer", NOW, days=(-1, 30)).pem


def world(ca: str = CA) -> World:
    made = World()
    made.clients.ca = ca
    made.consoles = MemoryConsoles(made.consoles.cluster, "app1", "app2")
    return made


def context(ca: Path) -> Context:
    return Context(**{**{f: getattr(lab_context(), f) for f in Context.__slots__}, "customer_ca": ca})


def test_hosts_that_are_set_up_for_the_cluster() -> None:
    ran = hsmctl(world(), "client", "check")
    assert (ran.code, ran.out.splitlines()) == (
        ExitCode.OK,
        [
            f"✓ 2 clients configured for {CLUSTER}",
            "Key operations are possible on app1, app2",
            "no sync check in the last 24 h; run hsmctl sync check lab",
        ],
    )
    wide = hsmctl(world(), "client", "check", "app1", "-o", "wide").out
    assert "✓  app1    pkcs11     addresses           all 3" in wide


@pytest.mark.parametrize(
    ("addresses", "says", "code"),
    [
        (("127.16.1.10", "127.16.2.10", "10.9.9.9"), "not in the cluster: 10.9.9.9; missing: 127.16.3.10", ExitCode.OK),
        (("10.9.9.9",), "none of the configured addresses is an HSM of the cluster: 10.9.9.9", ExitCode.NO),
        (("%%HSM_IP_ADDRESS%%",), "never configured", ExitCode.NO),
    ],
)
def test_addresses_of_another_time(addresses: tuple[str, ...], says: str, code: ExitCode) -> None:
    made = world()
    made.clients.hosts["app1"] = addresses
    ran = hsmctl(made, "client", "check")
    assert ran.code == code
    assert says in ran.out
    assert ran.out.count("next: ") == 1
    wide = hsmctl(made, "client", "check", "-o", "wide").out
    assert f"   next: hsmctl client configure app1 --cluster {CLUSTER}\n" in wide
    assert f"\nto fix all of these: hsmctl client fix app1 --cluster {CLUSTER}\n" in wide


def test_the_fixes_name_the_cluster_that_was_named() -> None:
    made = world()
    made.clients.hosts["app1"] = ("10.9.9.9",)
    lines = hsmctl(made, "client", "check", "--cluster", CLUSTER, "-o", "wide").out.splitlines()
    assert f"   next: hsmctl client configure app1 --cluster {CLUSTER}" in lines
    assert f"to fix all of these: hsmctl client fix app1 --cluster {CLUSTER}" in lines


def test_what_else_may_be_wrong_with_a_host() -> None:
    made = world("no certificate")
    made.clients.check, made.clients.mode, made.clients.skew = False, 0o666, timedelta(minutes=5)
    rows = hsmctl(made, "client", "check", "app1", "-o", "json").document["data"]["findings"]
    wrong = {(row["component"], row["what"]): row["level"] for row in rows if row["level"] != "ok"}
    assert wrong == {
        ("host", "clock"): "warn",
        ("cli", "CA"): "bad",
        ("cli", "availability check"): "warn",
        ("cli", "mode"): "bad",
        ("pkcs11", "CA"): "bad",
        ("pkcs11", "availability check"): "warn",
        ("pkcs11", "mode"): "bad",
    }


def test_a_count_that_may_include_a_degraded_hsm_is_not_called_all_active_hsms() -> None:
    made = world()
    cluster = made.plane.held[CLUSTER]
    first_hsm, *other_hsms = cluster.hsms
    made.plane.held[CLUSTER] = replace(cluster, hsms=(replace(first_hsm, state=HsmState.DEGRADED), *other_hsms))
    made.consoles.cluster.connected.pop()
    ran = hsmctl(made, "client", "check", "app1", "-o", "wide")
    assert "connected to 2 of 3 ACTIVE or DEGRADED HSMs" in ran.out


def test_a_missing_address_explains_a_missing_connection() -> None:
    made = world()
    made.clients.hosts["app1"] = ("127.16.1.10", "127.16.2.10")
    made.consoles.cluster.connected.pop()
    assert "next: fix the addresses of cli first" in hsmctl(made, "client", "check", "app1").out


def test_key_operations_are_not_called_possible_on_a_host_that_cannot_connect() -> None:
    made = world()
    made.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli", "HSM is disconnected")
    assert "Key operations are possible on app2" in hsmctl(made, "client", "check", "-o", "wide").out.splitlines()


def test_the_client_is_tried() -> None:
    made = world()
    made.consoles.cluster.connected.pop()
    ran = hsmctl(made, "client", "check", "app1")
    assert ran.code == ExitCode.NO
    assert "connected to 2 of 3 ACTIVE HSMs" in ran.out
    made.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli", "HSM is disconnected")
    ran = hsmctl(made, "client", "check", "app1")
    assert ran.code == ExitCode.NO
    assert "cannot connect: HSM is disconnected" in ran.out
    assert "   next: hsmctl net probe lab --client app1" in ran.out
    assert "net probe lab --client app1" in hsmctl(made, "client", "check", "app1", "--cluster", CLUSTER).out
    made.clients.mode = 0o666
    assert "   next: fix the other errors of cli first" in hsmctl(made, "client", "check", "app1").out
    made.clients.components = ("pkcs11",)
    assert "Skipped the connection test on app1" in hsmctl(made, "client", "check", "app1").out


def test_a_ca_that_ends_soon_is_looked_at() -> None:
    assert "expires 2026-12-23" in hsmctl(world(SOON), "client", "check").out


def test_a_host_that_is_gone_hides_none_of_the_others() -> None:
    made = world()
    made.clients.errors["app1"] = Unreachable("app1", "no answer")
    ran = hsmctl(made, "client", "check")
    assert ran.code == ExitCode.PARTIAL
    assert "?  app1" in ran.out
    nagios = hsmctl(made, "client", "check", "-o", "nagios")
    assert nagios.code == 3
    made.clients.errors["app2"] = made.clients.errors["app1"]
    assert hsmctl(made, "client", "check").code == ExitCode.UNKNOWN


def test_configure_writes_every_component_and_looks_again(tmp_path: Path) -> None:
    made = world()
    made.clients.hosts["app1"] = ("10.9.9.9",)
    ran = hsmctl(made, "client", "configure", "app1", folder=tmp_path)
    assert ran.code == ExitCode.OK
    assert "configure-pkcs11 -a 127.16.1.10 127.16.2.10 127.16.3.10" in ran.err
    assert made.clients.hosts["app1"] == made.consoles.cluster.addresses


def test_a_client_certificate_is_configured_after_the_addresses(tmp_path: Path) -> None:
    made = world()
    made.clients.certificates["app1"] = certificates.root("client", NOW).pem
    words = ("client", "configure", "app1", "--client-cert", "/c", "--client-key")
    ran = hsmctl(made, *words, "/k", "-o", "wide", folder=tmp_path)
    assert (ran.code, made.clients.shown) == (ExitCode.OK, {"app1": "/c"})
    assert ran.err.index("configure-cli -a") < ran.err.index("configure-cli --client-cert-hsm-tls-file /c")
    assert hsmctl(made, *words, "/sealed", folder=tmp_path).code == ExitCode.CONFLICT
    assert hsmctl(made, *words[:-1], folder=tmp_path).code == ExitCode.USAGE


def test_what_is_wrong_with_a_host_is_mended_by_one_plan(tmp_path: Path) -> None:
    ca = tmp_path / "ca.pem"
    ca.write_text(CA)
    made = world("another")
    made.clients.hosts["app1"], made.clients.mode, made.clients.retry = ("10.9.9.9",), 0o666, "off"
    words = ("client", "fix", "app1")
    assert hsmctl(made, *words, folder=tmp_path, context=context(ca)).code == ExitCode.OK
    assert hsmctl(made, "client", "check", "app1").code == ExitCode.OK
    again = hsmctl(made, *words, folder=tmp_path, context=context(ca))
    assert again.code == ExitCode.CONFLICT
    assert "nothing to fix" in again.err


def test_the_ca_is_installed_only_if_it_is_one(tmp_path: Path) -> None:
    ca = tmp_path / "ca.pem"
    ca.write_text("nothing")
    made = world("another")
    words = ("client", "install-ca", "app1")
    assert hsmctl(made, *words, folder=tmp_path, context=context(ca)).code == ExitCode.CONFLICT
    ca.write_text(CA)
    assert hsmctl(made, *words, folder=tmp_path, context=context(ca)).code == ExitCode.OK
    assert made.clients.ca == CA


def test_the_next_command_names_the_cluster_if_there_are_several(tmp_path: Path) -> None:
    ca = tmp_path / "ca.pem"
    ca.write_text(CA)
    made = world("another")
    (cluster,) = made.plane.held.values()
    made.plane.held["cluster-second23456"] = replace(cluster, cluster_id="cluster-second23456", hsms=())
    option = ("--cluster", cluster.cluster_id)
    ran = hsmctl(made, "client", "install-ca", "app1", *option, folder=tmp_path, context=context(ca))
    assert f"next: hsmctl client check app1 {' '.join(option)}" in ran.out


def test_a_missing_ca_file_is_named_once_and_without_an_error_number(tmp_path: Path) -> None:
    ca = tmp_path / "ca.pem"
    ran = hsmctl(world("another"), "client", "install-ca", "app1", folder=tmp_path, context=context(ca))
    assert f"hsmctl: customer CA {ca}: No such file or directory\n" in ran.err


def test_the_hosts_of_the_context_are_listed() -> None:
    listed = Context(name="prod", clients=(ClientEntry(name="app1", host="app1.internal", source="i-1"),))
    assert hsmctl(World(), "client", "list", context=listed).out.splitlines() == [
        "CLIENT  HOST           SOURCE",
        "app1    app1.internal  i-1",
    ]


def test_a_host_of_another_cluster_is_not_given_these_addresses(tmp_path):
    made = world()
    made.clients.cluster_id, made.clients.hosts["app1"] = "cluster-zzzzzzzzzzz", ("10.9.9.9",)
    ran = hsmctl(made, "client", "configure", "app1", folder=tmp_path)
    assert (ran.code, made.clients.hosts["app1"]) == (ExitCode.CONFLICT, ("10.9.9.9",))
    assert f"hsmctl client configure app1 --cluster {CLUSTER}" in ran.err
    assert hsmctl(made, "client", "fix", "app1", "--cluster", CLUSTER, folder=tmp_path).code == ExitCode.CONFLICT
    assert hsmctl(made, "client", "configure", "--all", "--cluster", CLUSTER, folder=tmp_path).code == ExitCode.CONFLICT
    switch = hsmctl(made, "client", "configure", "app1", "--cluster", CLUSTER, "--dry-run", folder=tmp_path)
    assert f"switch /etc/cli.cfg to {CLUSTER}" in switch.out
    assert "app1 serves cluster-zzzzzzzzzzz now" in switch.out


@pytest.mark.parametrize("address", ["127.0.0.1", "localhost", "::1"])
def test_a_tunnel_is_named_and_replaced_only_by_configure(address, tmp_path):
    made = world()
    made.clients.hosts["app1"] = (address,)
    assert "3 HSMs through the tunnel" in hsmctl(made, "client", "check", "app1", "-o", "wide").out
    assert "through a tunnel" in hsmctl(made, "client", "fix", "app1", folder=tmp_path).err
    made.clients.retry = "off"
    assert hsmctl(made, "client", "fix", "app1", folder=tmp_path).code == ExitCode.OK
    assert made.clients.hosts["app1"] == (address,)
    ran = hsmctl(made, "client", "configure", "app1", folder=tmp_path)
    assert "uses a tunnel now" in ran.out + ran.err
    assert made.clients.hosts["app1"] != (address,)


def test_fix_writes_no_addresses_on_a_host_where_another_component_has_a_tunnel(tmp_path):
    made = world()
    made.clients.hosts.update(app1=("127.0.0.1",), app2=("10.9.9.9",))
    tunneled = made.clients.inspect("app1")
    mixed = replace(tunneled, components=(tunneled.components[0], made.clients.inspect("app2").components[1]))
    made.clients.inspect = lambda _: mixed
    ran = hsmctl(made, "client", "fix", "app1", folder=tmp_path)
    assert "cli connects through a tunnel" in ran.err
    assert made.clients.hosts["app1"] == ("127.0.0.1",)


@pytest.mark.parametrize(("fault", "value"), [("retry", "off"), ("mode", 0o666)])
def test_another_fault_of_a_component_does_not_hide_that_its_certificate_expires(fault, value):
    made = world()
    made.clients.shown["app1"] = "/c"
    made.clients.files["/c"] = certificates.root("client", NOW, days=(-1, 5)).pem
    setattr(made.clients, fault, value)
    rows = hsmctl(made, "client", "check", "app1", "-o", "json").document["data"]["findings"]
    assert [row["component"] for row in rows if "client certificate expires" in row["says"]] == ["cli", "pkcs11"]


def test_another_fault_of_cloudhsm_cli_is_not_given_as_the_cause_of_a_failed_connection():
    made = world()
    made.clients.mode = 0o666
    made.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli", "HSM is disconnected")
    assert "cannot connect: HSM is disconnected" in hsmctl(made, "client", "check", "app1").out


def test_another_fault_of_cloudhsm_cli_is_not_taken_for_a_missing_address():
    made = world()
    made.clients.retry = "off"
    made.consoles.cluster.connected.pop()
    assert "next: hsmctl net probe lab --client app1" in hsmctl(made, "client", "check", "app1").out
