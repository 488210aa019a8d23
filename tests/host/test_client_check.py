"""The verdict on a client's configuration: each finding alone, at its limit, and beside others."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.world import CLUSTER, NOW, three_hsms

from hsmctl.base.findings import FindingLevel
from hsmctl.host.rules.client_check import (
    LEAST_CA_LIFE,
    MOST_SKEW,
    ClientConfiguration,
    ClientState,
    Component,
    ConfiguredCluster,
    ExpectedClient,
    check_client,
)

ADDRESSES = tuple(hsm.address for hsm in three_hsms().hsms)
SECOND = timedelta(seconds=1)


def entry(addresses=ADDRESSES, cluster_id=""):
    return ConfiguredCluster(cluster_id=cluster_id, addresses=addresses, ca_file="/ca")


def problems(*entries, time=NOW, ca_expires=None):
    configuration = ClientConfiguration(clusters=entries) if entries else None
    component = Component(name="cli", path="/etc/cli.cfg", configuration=configuration)
    state = ClientState(host="app1", components=(component,), ca_files={}, time=time)
    expected = ExpectedClient(
        cluster_id=CLUSTER, hsm_type="hsm2m.medium", hsms=three_hsms().hsms, trusted={"/ca": ca_expires}
    )
    findings = check_client(state, expected, NOW)
    return {finding.what: finding.level for finding in findings if finding.level is not FindingLevel.OK}


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        ((), {"configuration": FindingLevel.BAD}),
        ((entry(cluster_id="cluster-other"),), {"cluster": FindingLevel.BAD}),
        ((entry(), entry(cluster_id="cluster-other")), {"cluster": FindingLevel.BAD}),
        ((entry(cluster_id="cluster-other"), entry(cluster_id=CLUSTER)), {}),
        ((entry(()),), {"addresses": FindingLevel.BAD}),
        ((entry(ADDRESSES[1:]),), {"addresses": FindingLevel.WARN}),
        ((entry((*ADDRESSES, "127.16.9.9")),), {"addresses": FindingLevel.WARN}),
    ],
    ids=["unreadable", "another cluster", "no id among two", "its id among two", "no address", "lacking", "stale"],
)
def test_the_entry_of_the_cluster_must_name_exactly_its_hsms(entries, expected):
    assert problems(*entries) == expected


def test_clock_and_ca_are_good_up_to_their_limits():
    assert problems(entry(), time=NOW - MOST_SKEW, ca_expires=NOW + LEAST_CA_LIFE) == {}
    beyond = problems(entry(), time=NOW - MOST_SKEW - SECOND, ca_expires=NOW + LEAST_CA_LIFE - SECOND)
    assert beyond == {"clock": FindingLevel.WARN, "CA": FindingLevel.WARN}


@pytest.mark.parametrize(
    ("ports", "expected"),
    [(("2223",), {}), (("2223", "2224"), {"port": FindingLevel.WARN}), (("2224", "2233"), {"port": FindingLevel.BAD})],
)
def test_another_port_is_named(ports, expected):
    assert problems(replace(entry(), ports=ports)) == expected


@pytest.mark.parametrize(("name", "expected"), [("cli", ["the login cannot read /key"]), ("pkcs11", [])])
def test_only_the_key_of_cloudhsm_cli_must_be_readable_for_the_login(name, expected):
    configuration = ClientConfiguration(clusters=(replace(entry(), client_certificate="/crt", client_key="/key"),))
    component = Component(name=name, path="/etc/a.cfg", configuration=configuration)
    state = ClientState(host="app1", components=(component,), ca_files={}, time=NOW, unreadable=frozenset({"/key"}))
    cluster = ExpectedClient(cluster_id=CLUSTER, hsm_type="hsm2m.medium", hsms=three_hsms().hsms, trusted={})
    findings = check_client(state, cluster, NOW)
    assert [finding.says for finding in findings if finding.what == "client certificate" and finding.fix] == expected
