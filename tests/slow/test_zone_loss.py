"""`cluster what-if` for each zone, against what happens when the zone's HSMs are stopped.

The first zone has the only copy of a key, and one client knows only the addresses of the second. What happens is seen
without hsmctl, with cloudhsm-cli and each client's configuration. Keys that are called unknown count as not lost.
It needs 8 HSMs or more: the lab's client does not learn of further HSMs, as AWS's does.
"""

import json
import socket
import tomllib
from pathlib import Path

import pytest
from support.forked_runs import ANY, CLIENT, data, hsmctl, own_lab, shell

pytestmark = pytest.mark.slow
CLIENTS = {"local": CLIENT / "etc", "narrow": Path("narrow")}
"""The folder with each client's configuration."""


@pytest.mark.parametrize("size", [8, 32])
def test_the_loss_of_each_zone_is_predicted(size: int) -> None:
    with own_lab(f"--hsms {size} --zones 4 --seed-keys 10"):
        hsms = data("hsm list")
        zones = {zone: [hsm for hsm in hsms if hsm["zone"] == zone] for zone in sorted({hsm["zone"] for hsm in hsms})}
        plant(*list(zones.values())[:2])
        before = labels("local")
        for zone, lost in zones.items():
            each_hsm, client_host = (
                predicted(*data(f"cluster what-if --zone {zone} {via}", codes=ANY)) for via in ("", "--via login")
            )
            faults = [data(f"lab fault inject node-down --hsm {hsm['hsm_id']}", "fault_id") for hsm in lost]
            seen = observed(hsms, before)
            assert each_hsm == seen, zone
            assert client_host == seen, zone
            for fault in faults:
                hsmctl(f"lab fault clear {fault}")


def plant(first, second):
    hsmctl(f"lab fault inject key-sole --hsm {first[0]['hsm_id']} --key {min(labels('local'))}")
    document = json.loads((CLIENT / "etc/cloudhsm-cli.cfg").read_text())
    document["clusters"][0]["cluster"]["servers"] = [{"hostname": hsm["address"]} for hsm in second]
    CLIENTS["narrow"].mkdir()
    (CLIENTS["narrow"] / "cloudhsm-cli.cfg").write_text(json.dumps(document))
    (context,) = Path("lab").glob("context*.toml")
    host = tomllib.loads(context.read_text())["context"]["lab"]["clients"][0]["host"]
    entry = f'name = "narrow"\nhost = "{host}"\nconfig_folder = "{CLIENTS["narrow"].absolute()}"\n'
    context.write_text(f"{context.read_text()}\n[[context.lab.clients]]\n{entry}")


def predicted(outcome):
    """The HSMs that remain, the keys that are lost, and the clients that stop."""
    found = {each["topic"]: each for each in outcome["findings"]}
    keys, stopped = found["keys"], [name for name in CLIENTS if found[f"client {name}"]["level"] != "ok"]
    gone = keys["names"] if keys["level"] == "bad" else []
    return [outcome["hsms_left"], gone, stopped]


def observed(hsms, before):
    listed = {name: labels(name) for name in CLIENTS}
    left = sorted(hsm["hsm_id"] for hsm in hsms if answers(hsm["address"]))
    return [left, sorted(before - listed["local"]), [name for name, found in listed.items() if not found]]


def answers(address):
    with socket.socket() as connection:
        return connection.connect_ex((address, 2223)) == 0


def labels(client):
    """The keys that a new process of this client finds."""
    login = {"CLOUDHSM_ROLE": "crypto-user", "CLOUDHSM_PIN": f"ops_cu:{Path('lab/secrets/ops_cu').read_text()}"}
    configuration = str(CLIENTS[client] / "cloudhsm-cli.cfg")
    done = shell(
        f"{CLIENT}/bin/cloudhsm-cli key list --max-items 1000", ANY, CLOUDHSM_CONFIG_FILENAME=configuration, **login
    )
    keys = [] if done.returncode else json.loads(done.stdout)["data"]["matched_keys"]
    return {key["attributes"]["label"] for key in keys}
