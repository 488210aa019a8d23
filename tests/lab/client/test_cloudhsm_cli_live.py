"""Proves that the emulated cloudhsm-cli works with HSM processes, over a real sshd, and in a terminal."""

import base64
import io
import json
import os
import pty
import shutil
import subprocess
import time
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.initialization.certificates import csr, root
from support.lab.emulated_cli import Done, Typist, approve, public_pem, sign_tokens
from support.lab.live_lab import LiveLab, replica, until

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.secret import Secret
from hsmctl.lab.client.cloudhsm_cli import Tool
from hsmctl.lab.client.configuration_file import Installation
from hsmctl.lab.client.prompt import CliPrompter
from hsmctl.lab.folder import LabFolder
from hsmctl.lab_client.values import LabFault, LabOptions
from hsmctl.token.login import Login
from hsmctl.token.rules.key import KeyKind

pytestmark = pytest.mark.extended

PASSWORD = "correct horse"
ADMIN = {"CLOUDHSM_ROLE": "admin", "CLOUDHSM_PIN": f"admin:{PASSWORD}"}
OPS = {"CLOUDHSM_ROLE": "crypto-user", "CLOUDHSM_PIN": f"ops_cu:{PASSWORD}"}
BOB = ("--username", "bob", "--role", "crypto-user")


class EmulatedHost:
    """The client host of a lab with an initialized cluster, which its cloudhsm-cli activates."""

    def __init__(self, lab: LiveLab) -> None:
        self.lab = lab
        self.root = lab.folder / "client" / "opt" / "cloudhsm"
        self.cluster_id = lab.claim()
        shutil.copyfile(lab.folder / "ca" / "customer-ca.pem", self.root / "etc" / "customerCA.crt")
        self.configure()

    def configure(self) -> None:
        self.program("configure-cli", "--cluster-id", self.cluster_id)

    def program(self, name: str, *words: str, env: Mapping[str, str] = {}) -> subprocess.CompletedProcess[str]:
        environ = {"PATH": os.environ["PATH"], **env}
        command = [str(self.root / "bin" / name), *words]
        return subprocess.run(command, env=environ, capture_output=True, text=True, timeout=60, check=False)

    def run(self, *words: str, env: Mapping[str, str] = ADMIN) -> Any:
        """Run a command that must succeed; returns its data."""
        done = self.program("cloudhsm-cli", *words, env=env)
        assert done.returncode == 0, (done.stdout, done.stderr)
        return json.loads(done.stdout)["data"]

    def type_as(self, user, lines, before):
        """Type lines as a crypto user, and return the answers; `before` has functions to run before a line."""
        login = f"login --username {user} --role crypto-user --password '{PASSWORD}'"
        out = io.StringIO()
        prompter = CliPrompter(Typist("\n".join((login, *lines, "")), before), out)
        code = Tool(Installation(self.root), {}, prompter, out).run(["interactive"])
        return [envelope["data"] for envelope in Done(code, out.getvalue(), "").envelopes[1:]]

    def coverage(self, username: str) -> str:
        users = self.run("user", "list", env={})["users"]
        return next(str(user["cluster-coverage"]) for user in users if user["username"] == username)


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmulatedHost]:
    live = LiveLab(tmp_path_factory.mktemp("lab"), LabOptions(hsms=2, zones=2, seed_keys=0))
    try:
        live.start()
        yield EmulatedHost(live)
    finally:
        live.program.reset()


def test_activation_by_the_client_makes_the_cluster_active(host: EmulatedHost) -> None:
    assert host.lab.cluster().state is ClusterState.INITIALIZED
    assert host.run("user", "list", env={})["users"][0]["role"] == "unactivated-admin"
    assert host.run("cluster", "activate", "--password", PASSWORD, env={}) == "Cluster activation successful"
    until(lambda: host.lab.cluster().state is ClusterState.ACTIVE)
    assert host.run("user", "list", env={})["users"][0]["role"] == "admin"


def test_a_key_on_a_single_hsm_is_refused_unless_the_check_is_disabled(host: EmulatedHost) -> None:
    (host.root / "etc" / "lab.json").write_text('{"availability_seconds": 0}')
    host.run("user", "create", "--username", "ops_cu", "--role", "crypto-user", "--password", PASSWORD)
    make = ("key", "generate-symmetric", "aes", "--label", "lonely", "--key-length-bytes", "32")
    refused = host.program("cloudhsm-cli", *make, env=OPS)
    assert "must be available on at least 2 HSMs" in refused.stdout
    host.program("configure-cli", "--disable-key-availability-check")
    assert host.run(*make, env=OPS)["key"]["key-info"]["cluster-coverage"] == "full"


def test_creating_a_user_does_not_disturb_open_connections(host: EmulatedHost) -> None:
    with host.lab.tokens().open(*_opening(host, "ops_cu")) as token:
        before = token.inventory().keys
        host.run("user", "create", *BOB, "--password", PASSWORD)
        assert token.inventory().keys == before != ()
    with host.lab.tokens().open(*_opening(host, "bob")) as token:
        assert token.inventory().keys == ()


def test_an_interactive_session_continues_after_creating_users(host: EmulatedHost) -> None:
    create = "user create --role crypto-user --password 'correct horse' --username"
    login = f"login --username admin --role admin --password '{PASSWORD}'"
    typed = "\n".join((login, f"{create} one", f"{create} two", "user list", "quit", ""))
    command = [str(host.root / "bin" / "cloudhsm-cli"), "interactive"]
    done = subprocess.run(command, input=typed, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.count('"error_code": 0') == 4
    assert '"username": "two"' in done.stdout.rpartition("aws-cloudhsm > ")[0].rpartition("aws-cloudhsm > ")[2]


def test_a_proxy_with_its_own_certificate_cuts_off_the_hsm(host: EmulatedHost) -> None:
    (hsm,) = host.lab.hsms()
    fault = host.lab.program.inject(LabFault(name="net-certificate", hsm=hsm.hsm_id), None)
    refused = host.program("cloudhsm-cli", "cluster", "hsm-info")
    host.lab.program.clear(fault.fault_id)
    assert "HSM is disconnected" in refused.stderr
    assert len(host.run("cluster", "hsm-info", env={})["hsms"]) == 1


def test_a_new_hsm_misses_changes_made_before_the_client_has_learned_of_it(host: EmulatedHost) -> None:
    host.program("configure-pkcs11", "-a", host.lab.hsms()[0].address)
    host.lab.add("us-east-1b")
    assert len(host.run("cluster", "hsm-info", env={})["hsms"]) == 2
    host.lab.program.inject(LabFault(name="client-stale"), None)
    assert len(host.run("cluster", "hsm-info", env={})["hsms"]) == 1
    host.run("user", "create", "--username", "late", "--role", "crypto-user", "--password", PASSWORD)
    host.configure()
    assert len(host.run("cluster", "hsm-info", env={})["hsms"]) == 2
    assert (host.coverage("bob"), host.coverage("late")) == ("full", "inconsistent")
    host.run("user", "create", "--username", "late", "--role", "crypto-user", "--password", PASSWORD)
    assert host.coverage("late") == "full"


def test_key_commands_apply_to_all_hsms(host: EmulatedHost) -> None:
    host.program("configure-cli", "--enable-key-availability-check")
    first = host.lab.hsms()[0]
    login = Login(user="ops_cu", password=Secret(PASSWORD))
    (host.lab.folder / "secrets" / "ops_cu").write_text(PASSWORD)  # the label that `generate` uses
    for number in range(11):
        host.lab.generate(first, KeyKind.AES, "256", f"page-{number:02d}")
    page = host.run("key", "list", env=OPS)
    rest = host.run("key", "list", "--starting-token", page["next_token"], env=OPS)
    assert (page["total_key_count"], page["returned_key_count"], page["next_token"]) == (12, 10, "10")
    assert rest["returned_key_count"] == 2
    assert "next_token" not in rest

    host.run("key", "share", "--filter", "attr.label=page-00", *BOB, env=OPS)
    bob = {**OPS, "CLOUDHSM_PIN": f"bob:{PASSWORD}"}
    (seen,) = host.run("key", "list", "--verbose", env=bob)["matched_keys"]
    assert seen["key-info"]["key-owners"] == [{"username": "ops_cu", "key-coverage": "full"}]
    assert seen["key-info"]["shared-users"] == [{"username": "bob", "key-coverage": "full"}]

    host.run("key", "set-attribute", "--filter", "attr.label=page-01", "--name", "label", "--value", "new", env=OPS)
    host.run("key", "delete", "--filter", "attr.label=page-02", env=OPS)
    labels = [{str(key.identity) for key in host.lab.inventory(hsm, login).keys} for hsm in host.lab.hsms()]
    expected = {"lonely", "new", "page-00", *(f"page-{number:02d}" for number in range(3, 11))}
    assert labels == [expected, expected]

    guest = ("--username", "guest", "--role", "crypto-user")
    host.run("user", "create", *guest, "--password", PASSWORD)
    host.run("key", "share", "--filter", "attr.label=page-00", *guest, env=OPS)
    host.run("user", "delete", *guest)  # a shared key is not its own
    assert host.run("key", "list", "--verbose", env=bob)["matched_keys"] == [seen]


def test_pairs_sign_and_wrapped_keys_come_back(host: EmulatedHost, tmp_path: Path) -> None:
    pair = ("--public-label", "pub", "--private-label", "priv", "--private-attributes", "sign=true")
    host.run(
        "key",
        "generate-asymmetric-pair",
        "ec",
        "--curve",
        "secp256r1",
        *pair,
        "--public-attributes",
        "verify=true",
        env=OPS,
    )
    (tmp_path / "data").write_text("data")
    what = ("--hash-function", "sha256", "--data-path", str(tmp_path / "data"))
    halves = host.run("key", "list", "--verbose", "--filter", "attr.key-type=ec", env=OPS)["matched_keys"]
    assert len({half["attributes"]["ec-point"] for half in halves}) == 1  # both halves show it
    assert next(half for half in halves if half["attributes"]["class"] == "public-key")["attributes"]["extractable"]
    made = host.run("crypto", "sign", "ecdsa", "--key-filter", "attr.label=priv", *what, env=OPS)["signature"]
    verify = ("crypto", "verify", "ecdsa", "--key-filter", "attr.label=pub", *what, "--signature", made)
    assert host.run(*verify, env=OPS) == {"message": "Signature verified successfully"}
    public = tmp_path / "public.pem"
    host.run("key", "generate-file", "--encoding", "pem", "--path", str(public), "--filter", "attr.label=pub", env=OPS)
    take = ("key", "import", "pem", "--path", str(public), "--label", "pub2", "--key-type-class", "ec-public")
    taken = host.run(*take, "--attributes", "verify=true", env=OPS)["key"]
    assert (taken["attributes"]["class"], taken["attributes"]["local"]) == ("public-key", False)
    assert host.run(*verify[:4], "attr.label=pub2", *verify[5:], env=OPS) == {
        "message": "Signature verified successfully"
    }
    kek = ("key", "generate-symmetric", "aes", "--label", "kek", "--key-length-bytes", "32")
    host.run(*kek, "--attributes", "wrap=true", "unwrap=true", env=OPS)
    payload = ("key", "generate-symmetric", "generic-secret", "--label", "mac", "--key-length-bytes", "24")
    host.run(*payload, env=OPS)
    under = ("--payload-filter", "attr.label=mac", "--wrapping-filter", "attr.label=kek")
    wrapped = host.run("key", "wrap", "aes-zero-pad", *under, env=OPS)["wrapped_key_data"]
    again = ("--key-type-class", "generic-secret", "--label", "mac2", "--data", wrapped)
    key = host.run("key", "unwrap", "aes-zero-pad", "--filter", "attr.label=kek", *again, env=OPS)["key"]
    attributes = key["attributes"]
    assert (attributes["key-length-bytes"], attributes["local"], attributes["key-type"]) == (
        24,
        False,
        "generic-secret",
    )
    for form, size in (
        (("aes-pkcs5-pad",), 40),
        (("cloudhsm-aes-gcm", "--tag-length-bits", "96", "--aad", "0x0a"), 48),
    ):
        wrapped = host.run("key", "wrap", *form, *under, env=OPS)["wrapped_key_data"]
        again = ("--key-type-class", "generic-secret", "--label", form[0], "--data", wrapped)
        key = host.run("key", "unwrap", *form, "--filter", "attr.label=kek", *again, env=OPS)["key"]
        assert (len(base64.b64decode(wrapped)), key["attributes"]["key-length-bytes"]) == (size, 24)


def test_a_wrap_needs_the_approvals_of_each_key_in_its_own_option(host, tmp_path):
    token = tmp_path / "token.json"
    generate = f"quorum token-sign generate --token {token} --service"
    signers = {name: rsa.generate_private_key(65537, 2048) for name in ("ops_cu", "bob")}
    for name, key in signers.items():
        pem = public_pem(tmp_path / f"{name}.pem", key)
        register = f"user change-quorum token-sign register --public-key {pem} --signed-token {token}"
        host.type_as(name, [f"{generate} registration", register], {register: partial(sign_tokens, token, key)})
    quorum = "--share-crypto-users bob --manage-key-quorum-value 2 --use-key-quorum-value 2"
    create = f"key generate-symmetric aes --label dual --key-length-bytes 32 --attributes wrap=true {quorum}"
    host.type_as("ops_cu", [create], {})
    for wrapping, payload, right, wrong in (
        ("dual", "mac", "wrapping", "payload"),
        ("kek", "dual", "payload", "wrapping"),
    ):
        wrap = f"key wrap aes-zero-pad --wrapping-filter attr.label={wrapping} --payload-filter attr.label={payload}"
        lines = [
            f"{generate} key-management --filter attr.label=dual",
            wrap,
            f"{wrap} --{wrong}-approval {token}",
            f"{wrap} --{right}-approval {token}",
        ]
        before = {wrap: partial(approve, token, signers, "crypto-user")}
        _, unapproved, misplaced, approved = host.type_as("ops_cu", lines, before)
        assert unapproved == "Quorum Failed"
        assert misplaced == "Quorum Failed"
        assert "wrapped_key_data" in approved


def test_the_hsms_say_that_they_are_a_lab(host):
    with host.lab.tokens().open(*_opening(host, "ops_cu")) as token:
        assert token.objects.describe().is_lab


def test_faults_show_as_inconsistent_and_never_as_full(host: EmulatedHost) -> None:
    second = host.lab.hsms()[1].hsm_id
    for fault in (
        LabFault(name="key-missing", hsm=second, key="kek"),
        LabFault(name="key-different", hsm=second, key="page-00"),
        LabFault(name="user-role", hsm=second, user="bob"),
    ):
        host.lab.program.inject(fault, None)
    listed = host.run("key", "list", "--verbose", "--max-items", "100", env=OPS)["matched_keys"]
    odd = {
        key["attributes"]["label"]: (key["key-info"]["cluster-coverage"], key["attributes"]["check-value"])
        for key in listed
        if "inconsistent" in json.dumps(key)
    }
    assert odd["kek"][0] == "inconsistent"
    assert odd["page-00"] == ("full", "inconsistent")
    roles = {user["username"]: user["role"] for user in host.run("user", "list", env={})["users"]}
    assert roles["bob"] == "inconsistent"
    host.lab.program.clear(None)


def test_another_ca_is_no_connection(host: EmulatedHost, tmp_path: Path) -> None:
    trusted = host.root / "etc" / "customerCA.crt"
    right = trusted.read_bytes()
    trusted.write_bytes((host.lab.folder / "pki" / "aws-root.pem").read_bytes())
    done = host.program("cloudhsm-cli", "user", "list")
    assert (done.returncode, done.stdout, done.stderr) == (1, "", 'Error: "HSM is disconnected"\n')
    assert "certificate verify failed" in (host.root / "run" / "cloudhsm-cli.log").read_text()
    trusted.write_bytes(right)


def test_a_terminal_is_asked_without_an_echo_and_over_ssh(host: EmulatedHost) -> None:
    config = host.lab.folder / "client" / "ssh_config"
    cli = host.root / "bin" / "cloudhsm-cli"
    login = ["ssh", "-F", str(config), "-tt", "app1", f"{cli} login --username admin --role admin"]
    ours, theirs = pty.openpty()
    process = subprocess.Popen(login, stdin=theirs, stdout=theirs, stderr=subprocess.DEVNULL)
    os.close(theirs)
    seen = _read_until(ours, b"Enter password:")
    os.write(ours, PASSWORD.encode() + b"\n")
    seen += _read_until(ours, b"}\r\n}\r\n")
    assert process.wait(20) == 0
    assert PASSWORD.encode() not in seen
    assert b'"error_code": 0' in seen
    os.close(ours)


def test_policies_and_users_are_in_a_clone(host: EmulatedHost) -> None:
    host.run("quorum", "token-sign", "set-quorum-value", "--service", "quorum", "--value", "2")
    added = host.lab.add("us-east-1a")
    host.configure()
    assert host.run("quorum", "token-sign", "list-quorum-values", env={}) == {"user": 1, "quorum": 2, "cluster": 1}
    assert LabFolder(host.lab.folder).node(added[0]).policies.exists()


def test_mtls_enforcement_closes_connections_without_a_certificate(host: EmulatedHost, tmp_path: Path) -> None:
    moment = datetime.now(UTC)
    authority = root("clients", moment)
    (tmp_path / "anchor.pem").write_text(authority.pem)
    key = ec.generate_private_key(ec.SECP256R1())
    own = (tmp_path / "client.pem", tmp_path / "client.key")
    own[0].write_text(authority.sign(csr(key), moment))
    own[1].write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    mtls = ("cluster", "mtls")
    host.run(*mtls, "register-trust-anchor", "--path", str(tmp_path / "anchor.pem"))
    refused = host.program("cloudhsm-cli", *mtls, "set-enforcement", "--level", "cluster", env=ADMIN)
    assert "Current connection must be mtls" in refused.stdout

    files = ("--client-cert-hsm-tls-file", str(own[0]), "--client-key-hsm-tls-file", str(own[1]))
    plain = (host.root / "etc" / "cloudhsm-cli.cfg").read_bytes()
    host.program("configure-cli", *files)
    host.run(*mtls, "set-enforcement", "--level", "cluster")
    hsms = len(host.lab.hsms())
    assert len(host.run("cluster", "hsm-info", env={})["hsms"]) == hsms
    mutual = (host.root / "etc" / "cloudhsm-cli.cfg").read_bytes()
    (host.root / "etc" / "cloudhsm-cli.cfg").write_bytes(plain)
    assert host.program("cloudhsm-cli", "user", "list").stderr == 'Error: "HSM is disconnected"\n'
    with host.lab.tokens().open(*_opening(host, "ops_cu")) as token:
        assert token.inventory().keys
    (host.root / "etc" / "cloudhsm-cli.cfg").write_bytes(mutual)
    host.run(*mtls, "set-enforcement", "--level", "none")


def _opening(host: EmulatedHost, user: str) -> Any:
    return replica(host.lab.hsms()[0]), Login(user=user, password=Secret(PASSWORD)), time.monotonic() + 20


def _read_until(terminal: int, end: bytes) -> bytes:
    seen = b""
    while end not in seen:
        seen += os.read(terminal, 4096)
    return seen
