"""Adding a client host that nobody prepared, and updating one that serves two clusters."""

import json
from collections.abc import Iterator

import pytest
from support.forked_runs import data, hsmctl
from support.lab.rehearsal import Rehearsal, rehearsal

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def lab() -> Iterator[Rehearsal]:
    with rehearsal("--hsms 1 --zones 2 --delay 0 --seed-keys 0 --clients 2 --closed-groups") as running:
        yield running


def test_a_host_is_added_from_nothing_and_only_that_rule_is_taken_back(lab: Rehearsal) -> None:
    hsmctl("client remove app2")
    lab.installation("app2").customer_ca.unlink()
    path = lab.installation("app2").configuration("cli")
    configuration = json.loads(path.read_text())
    configuration["clusters"][0]["cluster"]["servers"][0]["hostname"] = "%%HSM_IP_ADDRESS%%"
    path.write_text(json.dumps(configuration))

    plan = data("client add app2 --dry-run")
    assert [step["action"] for step in plan["steps"]][:3] == ["admit-host", "install-customer-ca", "configure-client"]
    assert plan["warnings"] == []
    hsmctl("client add app2", says="connected to")
    assert data("client add app2 --dry-run", "steps[].action") == ["connect-host"]
    hsmctl("client remove app2", says=".130.5/32")
    hsmctl("client remove app2", (5,), "no rule to take back")
    hsmctl("client check app2", (1,), "cannot connect")


def test_an_acl_in_the_way_is_shown_as_net_explain_finds_it(lab: Rehearsal) -> None:
    hsmctl("lab fault inject net-acl")
    failed = hsmctl("client add app1", (5,), "app1 will not connect")
    assert "NACL_" in failed.err.partition("does not connect to every HSM")[2]
    assert data("operation list") == []
    hsmctl("lab fault clear --all")


def test_the_entry_of_another_cluster_is_kept(lab: Rehearsal) -> None:
    cluster_id = data("cluster show", "cluster_id")
    path = lab.installation("app1").configuration("pkcs11")
    configuration = json.loads(path.read_text())
    (own,) = configuration["clusters"]
    own["cluster"]["cluster_id"] = cluster_id
    other = {**own, "cluster": {"cluster_id": "cluster-zzzzzzzzzzz", "servers": [{"hostname": "127.0.0.9"}]}}
    configuration["clusters"] = [other, own]
    path.write_text(json.dumps(configuration))
    path.chmod(0o640)

    hsmctl("hsm add --update-clients", says="client app1  its addresses are valid")
    updated = json.loads(path.read_text())
    servers = updated["clusters"][1]["cluster"]["servers"]
    assert {server["hostname"] for server in servers} == set(data("hsm list", "[].address"))
    own["cluster"]["servers"] = servers
    assert (updated, path.stat().st_mode & 0o777) == (configuration, 0o640)

    own["cluster"]["servers"] = servers[:1]
    path.write_text(json.dumps(configuration))
    hsmctl("client configure app1")
    assert json.loads(path.read_text()) == updated
