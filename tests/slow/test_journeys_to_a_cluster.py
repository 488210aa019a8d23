"""On a real terminal and with an ordinary context, the UI alone leads to a cluster that can be used."""

import json
import re
import subprocess
import time
import tomllib

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from support.advice.truth import keys_of_hsm
from support.forked_runs import require
from support.screens.real_terminal import real_terminal

from hsmctl.lab.folder import LabFolder

pytestmark = pytest.mark.slow

_BRING_UP_SECONDS = 600
_CONFIG = ".config/hsmctl/config.toml"


@pytest.fixture
def terminal():
    require("sshd", "openssh-server")
    with real_terminal() as terminal:
        yield terminal


def test_from_an_empty_region_to_a_signature(terminal):
    _start_lab(terminal, "--empty")
    (terminal.home / "report.txt").write_text("a report")
    _begin_cluster(terminal, "orders")
    terminal.press("Enter", "Enter", "Enter", "Right", "Right")
    terminal.sees("orders-ca.key")
    _review(terminal, "Type orders to confirm")
    terminal.press("orders", "Enter")
    terminal.sees("New password")
    time.sleep(2)  # a password field ignores the keys that were typed before it could be seen
    terminal.press("a-long-passphrase", "Enter", "a-long-passphrase", "Enter")
    _arrives_at(terminal, "orders", hsms=2)
    assert "×" not in terminal.sees("✓ HEALTHY", "Done: Bring up orders")

    terminal.press("3")
    terminal.sees("No keys")
    _allow_changes(terminal)
    terminal.press("+")
    terminal.sees("Label +aes-data")
    terminal.press("C-u", "signer", "Enter", "Right", "Right", "Right")
    terminal.sees("● Elliptic curve", "Label +signer")
    terminal.press("C-j")
    terminal.sees("on every HSM", "esc closes")
    terminal.press("Escape")
    terminal.sees(r"(?s)\A(?!.*esc closes)", "signer +EC P-256 +pair")
    terminal.press("U")
    terminal.sees("Use signer")
    terminal.press("Enter")
    terminal.sees("File to sign")
    terminal.type("report.txt")
    terminal.sees("report.txt.sig")
    terminal.press("C-j")
    terminal.sees("✓ Saved report.txt.sig", "Key +signer", "Algorithm +ECDSA SHA256")

    files, nodes = _lab(terminal)
    assert len({node["zone"] for node in nodes}) == len(nodes) == 2
    signature = (terminal.home / "report.txt.sig").read_bytes()
    for node in nodes:
        (secret,) = (value for label, value, _ in keys_of_hsm(files, node["hsm_id"]) if label == b"signer" and value)
        public_key = ec.derive_private_key(int.from_bytes(secret), ec.SECP256R1()).public_key()
        public_key.verify(signature, b"a report", ec.ECDSA(hashes.SHA256()))


def test_a_second_cluster_with_an_offline_ca_outlasts_its_terminal(terminal):
    first_nodes = _start_lab_with_a_free_host(terminal, "--delay", "10")
    first_client = _client_files(terminal, "app1")
    _openssl(terminal, "req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=offline -days 4000")
    _begin_cluster(terminal, "billing")
    terminal.press("Enter", "C-u", "3", "Enter", "Enter", "Right", "Right")
    terminal.sees("CA chain")
    terminal.press("Enter", "C-u", "ca.pem")
    terminal.sees("Keep its CA in")
    terminal.press("Enter", "Enter", "Enter", "app2")
    terminal.sees("Client hosts +app2")
    _review(terminal, "Cost +1 HSM", "adds 2 more HSMs")
    terminal.press("C-j")
    terminal.sees("WAITING +Have your offline CA sign", seconds=_BRING_UP_SECONDS)
    terminal.hang_up()
    _openssl(terminal, "x509 -req -in billing.csr -CA ca.pem -CAkey ca.key -set_serial 1 -days 3652 -out billing.crt")

    _open_cluster(terminal, "billing", "f +Continue")
    terminal.press("f")
    assert "CA key *" not in terminal.sees(r"Signed certificate \*", "HSMs +3")
    terminal.type("billing.crt")
    _review(terminal, "with 3 HSMs")
    _confirm(terminal)
    terminal.sees("RUNNING +Waiting for AWS", r"step \d+ of \d+: Initialize", seconds=_BRING_UP_SECONDS)
    terminal.hang_up()

    _open_cluster(terminal, "billing", "UNSAFE", "f +Resume")
    _review(terminal, key="f")
    _confirm(terminal)
    _arrives_at(terminal, "billing", hsms=3)

    new_nodes = _nodes_beside(terminal, first_nodes)
    assert len({node["zone"] for node in new_nodes}) == len(new_nodes) == 3
    second_client = _client_files(terminal, "app2")
    assert second_client["customerCA.crt"] == (terminal.home / "ca.pem").read_text()
    assert all(f'"{node["address"]}"' in second_client["cloudhsm-cli.cfg"] for node in new_nodes)
    assert _client_files(terminal, "app1") == first_client


def test_a_restore_opens_its_cluster_and_is_never_red(terminal):
    first_nodes = _start_lab_with_a_free_host(terminal, "--delay", "3")
    terminal.run("lab", "fault", "inject", "backup-taken")
    _open_cluster(terminal, first_nodes[0]["cluster_id"], "✓ Backups")
    terminal.press("7")
    terminal.sees("N Restore")
    terminal.press("N")
    terminal.sees("Restore to a new cluster")
    terminal.press("C-u", "copy", "Enter", "Enter", "Enter", "app2")
    terminal.sees("Client hosts +app2")
    _review(terminal, "through app2")
    terminal.press("C-j")
    screen = terminal.sees("Recent events|×", seconds=_BRING_UP_SECONDS)
    assert "×" not in screen, screen
    _arrives_at(terminal, "copy", hsms=2)

    files, _ = _lab(terminal)
    original_keys = keys_of_hsm(files, first_nodes[0]["hsm_id"])
    assert [keys_of_hsm(files, node["hsm_id"]) for node in _nodes_beside(terminal, first_nodes)] == [original_keys] * 2


def _start_lab(terminal, *options):
    terminal.run("lab", "up", "--closed-groups", *options)
    for name, printing in ((".aws/config", ["--aws-profile"]), (_CONFIG, [])):
        path = terminal.home / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(terminal.run("lab", "context", "ops", *printing))
    assert "tokens" not in _context(terminal)
    terminal.environment["AWS_ENDPOINT_URL"] = _context(terminal)["endpoint_url"]


def _start_lab_with_a_free_host(terminal, *options):
    """app1 serves a cluster, whose HSMs are returned; app2 is as installed."""
    _start_lab(terminal, "--empty", "--clients", "2", *options)
    with (terminal.home / _CONFIG).open("a") as config:
        config.write('\n[context.ops.cluster.orders]\nclients = ["app1"]\n')
    (terminal.home / "passphrase").touch(0o600)
    (terminal.home / "passphrase").write_text("a-long-passphrase")
    new_ca = ("--ca-key-out", "orders.key", "--ca-passphrase-file", "passphrase")
    terminal.run("-c", "ops", "cluster", "up", "orders", *new_ca, "--confirm", "orders")
    terminal.run("-c", "ops", "key", "generate", "aes", "--label", "data")
    return _lab(terminal)[1]


def _open_ui(terminal):
    terminal.open("-c", "ops", "ui")
    terminal.sees("updated")
    terminal.press(":", "every 5", "Enter")
    _allow_changes(terminal)


def _allow_changes(terminal):
    terminal.press(":", "arm", "Enter")
    terminal.sees("WRITE 10 min")


def _begin_cluster(terminal, name):
    _open_ui(terminal)
    terminal.press(":", "new", "Enter")
    terminal.sees(r"Name \*")
    terminal.type(name)


def _open_cluster(terminal, name, *patterns):
    _open_ui(terminal)
    terminal.press(":", f"overview {name}", "Enter")
    terminal.sees("Capacity", *patterns)


def _review(terminal, *patterns, key="C-j"):
    terminal.press(key)
    terminal.sees("What happens|to confirm", *patterns)
    time.sleep(2)  # a plan ignores the keys that come before anybody can have read it


def _confirm(terminal):
    request = r"Type (\S+) to confirm"
    terminal.type(re.search(request, terminal.sees(request))[1])
    terminal.press("Enter")


def _arrives_at(terminal, name, hsms):
    terminal.sees("HSMs active|FAILED", seconds=_BRING_UP_SECONDS)
    screen = terminal.sees(f"› {name} ")  # the first sight can be of a screen that is only half drawn
    assert f"✓ {hsms} HSMs active" in screen, screen
    assert "×" not in screen, screen


def _context(terminal):
    return tomllib.loads((terminal.home / _CONFIG).read_text())["context"]["ops"]


def _lab(terminal):
    status = json.loads(terminal.run("lab", "status", "-o", "json", "--query", "@"))
    return LabFolder(terminal.home / status["folder"]), status["nodes"]


def _nodes_beside(terminal, first_nodes):
    return [node for node in _lab(terminal)[1] if node["cluster_id"] != first_nodes[0]["cluster_id"]]


def _client_files(terminal, host):
    (folder,) = (client["config_folder"] for client in _context(terminal)["clients"] if client["name"] == host)
    return {name: (terminal.home / folder / name).read_text() for name in ("cloudhsm-cli.cfg", "customerCA.crt")}


def _openssl(terminal, arguments):
    subprocess.run(["openssl", *arguments.split()], cwd=terminal.home, capture_output=True, check=True)
