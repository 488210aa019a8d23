"""Proves that the emulated cloudhsm-cli handles quorum, trust anchors and mutual TLS as the real one does."""

import base64
import hashlib
import json
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from support.initialization.certificates import root
from support.lab.emulated_cli import PASSWORD, CliLab, approve, public_pem, sign_tokens

from hsmctl.lab.hsm.policy import Policies

pytestmark = pytest.mark.extended

BOB = ("--username", "bob", "--role", "crypto-user")
OPEN_TOKEN = ("quorum", "token-sign", "generate", "--service")


@pytest.fixture
def lab(tmp_path: Path) -> CliLab:
    """Two activated HSMs."""
    made = CliLab(tmp_path)
    made.add("10.0.1.10", "10.0.2.10")
    return made


def test_a_quorum_of_two_lets_a_user_in_only_with_two_signatures_in_time(lab: CliLab, tmp_path: Path) -> None:
    signers = {name: lab.add_admin(name) for name in ("ann", "eve")}
    file = tmp_path / "approval.json"
    login = f"login --username admin --role admin --password '{PASSWORD}'"
    lab.run("quorum", "token-sign", "set-quorum-value", "--service", "user", "--value", "2")
    assert lab.run("quorum", "token-sign", "list-quorum-values", env={}).data == {"user": 2, "quorum": 1, "cluster": 1}
    bare = lab.run("user", "create", *BOB, "--password", PASSWORD)
    assert bare.data == "Quorum approval is required for this operation"

    def attempt(names: tuple[str, ...], later: float = 0.0) -> str:
        def signed() -> None:
            approve(file, {name: signers[name] for name in names})
            lab.now += later

        create = f"user create {' '.join(BOB)} --password '{PASSWORD}' --approval {file}"
        lines = (login, f"quorum token-sign generate --service user --token {file}", create)
        done = lab.run("interactive", typed="\n".join((*lines, "")), env={}, before={create: signed})
        return str(done.envelopes[-1]["data"])

    few = "Too few quorum approvals: currently 1 approvals, but 2 approvals required"
    assert attempt(()) == "No token signatures provided"
    assert attempt(("ann",)) == few
    assert attempt(("ann", "ann")) == few
    assert attempt(("ann", "eve"), later=601) == "Quorum Failed"
    assert attempt(("ann", "eve")) == str({"username": "bob", "role": "crypto-user"})
    assert lab.run("quorum", "token-sign", "list").data == {"tokens": []}


def test_a_new_cluster_has_every_quorum_off(lab: CliLab, tmp_path: Path) -> None:
    value = ("quorum", "token-sign", "set-quorum-value", "--service", "user", "--value")
    assert lab.run("quorum", "token-sign", "list-quorum-values", env={}).data == dict.fromkeys(
        ("user", "quorum", "cluster"), 1
    )
    assert "can be generated" in lab.run(*OPEN_TOKEN, "user", "--token", str(tmp_path / "t")).data
    assert lab.run(*value, "0").code == lab.run(*value, "9").code == 1
    assert lab.run(*value, "2").code == 0
    assert lab.run("user", "create", *BOB, "--password", PASSWORD).code == 1
    assert lab.run(*value, "1").code == 0
    assert lab.run("user", "create", *BOB, "--password", PASSWORD).code == 0


def test_open_tokens_are_listed_only_after_a_login(lab: CliLab) -> None:
    ran = lab.run("quorum", "token-sign", "list", env={})
    assert (ran.code, ran.data) == (1, "You must be logged in to run this command")


def test_an_admin_has_one_open_token_for_each_service(lab: CliLab, tmp_path: Path) -> None:
    for service in ("user", "quorum"):  # in this order, because the second one protects the values
        lab.run("quorum", "token-sign", "set-quorum-value", "--service", service, "--value", "2")
    user, quorum = (f"{' '.join(OPEN_TOKEN)} {service} --token {tmp_path / 't'}" for service in ("user", "quorum"))
    login = f"login --username admin --role admin --password '{PASSWORD}'"
    seen = lab.typed(login, user, user, quorum, "quorum token-sign delete --scope user", user)
    assert [each["error_code"] for each in seen] == [0, 0, 1, 0, 0, 0]


def test_policies_of_an_older_lab_that_stored_0_have_the_quorum_off(tmp_path: Path) -> None:
    path = tmp_path / "policy.json"
    path.write_text('{"quorum": {"user": 0, "quorum": 3, "cluster": 0}, "anchors": [], "enforcement": "none"}')
    assert Policies.read(path).quorum == {"user": 1, "quorum": 3, "cluster": 1}


def test_open_tokens_are_listed_until_their_session_ends(lab: CliLab, tmp_path: Path) -> None:
    lab.run("quorum", "token-sign", "set-quorum-value", "--service", "quorum", "--value", "2")
    login = f"login --username admin --role admin --password '{PASSWORD}'"
    generate = f"quorum token-sign generate --service quorum --token {tmp_path / 't'}"
    seen = lab.typed(login, generate, "quorum token-sign list", "logout", login, "quorum token-sign list")
    assert seen[1]["data"] == {"path": str(tmp_path / "t")}
    assert seen[2]["data"]["tokens"] == [
        {
            "username": "admin",
            "service": "quorum",
            "approvals-required": 2,
            "number-of-approvals": 0,
            "token-timeout-seconds": 600,
            "cluster-coverage": "full",
        }
    ]
    assert seen[5]["data"] == {"tokens": []}


def test_an_admin_registers_by_signing_a_number_of_every_hsm(lab: CliLab, tmp_path: Path) -> None:
    key, file = rsa.generate_private_key(65537, 2048), tmp_path / "registration.json"
    pem = public_pem(tmp_path / "key.pem", key)
    register = f"user change-quorum token-sign register --public-key {pem} --signed-token {file}"
    lines = (
        f"login --username admin --role admin --password '{PASSWORD}'",
        f"quorum token-sign generate --service registration --token {file}",
        register,
    )

    def signed() -> None:
        for entry in json.loads(file.read_text())["tokens"]:
            data, unsigned = (base64.b64decode(entry[name]) for name in ("approval_data", "unsigned"))
            assert hashlib.sha256(data).digest() == unsigned
        sign_tokens(file, key)

    done = lab.run("interactive", typed="\n".join((*lines, "")), env={}, before={register: signed})
    assert done.envelopes[-1]["data"] == {"username": "admin", "role": "admin"}
    assert lab.user("admin")["quorum"] == [{"strategy": "token-sign", "status": "enabled"}]


def test_registering_an_anchor_again_fails_but_repairs_other_hsms(lab: CliLab, tmp_path: Path) -> None:
    register = ("cluster", "mtls", "register-trust-anchor", "--path", str(anchor(tmp_path / "ca.pem")))
    made = lab.run(*register).data["trust_anchor"]
    assert (made["certificate-reference"], made["cluster-coverage"]) == ("0x01", "full")
    assert lab.run(*register).data == "Invalid Certificate: Trust anchor already exists."

    lost = lab.hsms["10.0.2.10"]
    lost.set_policies(lost.policies.without_anchor(1))
    listing = ("cluster", "mtls", "list-trust-anchors")
    assert lab.run(*listing, env={}).data["trust_anchors"][0]["cluster-coverage"] == "inconsistent"
    again = lab.run(*register)
    assert (again.code, again.data) == (
        1,
        "Certificate error received from Hsm. Trust anchor is already installed in Hsm.",
    )
    assert lab.run(*listing, env={}).data["trust_anchors"] == [made]
    for name in ("two.pem", "three.pem"):
        last = lab.run(*register[:-1], str(anchor(tmp_path / name)))
    assert last.data == "Maximum number of certificates registered."
    gone = lab.run("cluster", "mtls", "deregister-trust-anchor", "--certificate-reference", "0x01").data
    assert gone == {"message": "Trust anchor with reference 0x01 deregistered successfully"}


def test_enforcing_takes_a_mutual_connection_of_the_user_admin(lab: CliLab, tmp_path: Path) -> None:
    enforce = ("cluster", "mtls", "set-enforcement", "--level", "cluster")
    assert "Current connection must be mtls" in lab.run(*enforce).data
    pem = str(anchor(tmp_path / "client.pem"))
    lab.configure(*lab.hsms, client_cert_hsm_tls_path=pem, client_key_hsm_tls_path=pem)
    lab.add_admin("ann")
    other = lab.run(*enforce, env={"CLOUDHSM_ROLE": "admin", "CLOUDHSM_PIN": f"ann:{PASSWORD}"})
    assert other.data == "An Admin must be logged in to set policy on an HSM"
    assert lab.run(*enforce).data == {"message": "Mtls enforcement level set to Cluster successfully"}
    assert lab.run("cluster", "mtls", "get-enforcement").data == {"mtls-enforcement-level": "cluster"}


def test_policies_survive_the_process(lab: CliLab) -> None:
    lab.run("quorum", "token-sign", "set-quorum-value", "--service", "user", "--value", "3")
    hsm = lab.hsms["10.0.1.10"]
    assert type(hsm)(hsm.node).policies == hsm.policies
    assert hsm.policies.quorum["user"] == 3


def anchor(path: Path) -> Path:
    """A self-signed CA certificate."""
    path.write_text(root("mtls", datetime.now(UTC)).pem)
    return path
