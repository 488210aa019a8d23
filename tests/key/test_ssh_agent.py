"""`key ssh-agent` with OpenSSH's own programs, on SoftHSM behind an SSH server."""

import base64
import json
import os
import signal
import socket
import stat
import subprocess
import sys
import time
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from support.forked_runs import hsmctl, own_folder, shell
from support.host.relay import Relay
from support.host.sshd import USER as SSH_USER
from support.host.sshd import make_key, prepared, public, running
from support.schema_check import validate
from support.token.softhsm_token import MODULE, PASSWORD, USER, make_token

from hsmctl.app.root import root
from hsmctl.base.errors import UsageError
from hsmctl.key.rules.ssh_agent_messages import (
    FAILURE,
    LONGEST_MESSAGE,
    SignRequest,
    parse_request,
    signature_message,
    with_length,
)

KINDS = {"rsa": "rsa", "p256": "ec", "p521": "ec --size P-521", "ed": "ed25519"}
SIGNATURE = 14
RSA_SHA2_256 = 2


@pytest.fixture(scope="module")
def relay():
    with own_folder() as folder:
        server = prepared(folder / "host", f"TrustedUserCAKeys {folder}/p256.pub")
        with running(server), closing(Relay(server.port)) as relay:
            server.port = relay.port
            server.trust(public(server.host_key))
            Path("ssh_config").write_text(server.client_config("app1"))
            Path("pin").touch(0o600)
            Path("pin").write_text(PASSWORD)
            make_token(folder / "token")
            token = f"""
                module = "{MODULE}"
                environment = {{ SOFTHSM2_CONF = "{folder}/token/softhsm2.conf" }}
                user = "{USER}"
                password = {{ file = "pin" }}
            """
            Path("config.toml").write_text(f"""
                [[context.near.tokens]]
                name = "near"
                {token}
                [context.far]
                ssh_config = "ssh_config"
                clients = [{{ name = "app1", host = "app1", python = "{sys.executable}" }}]
                [[context.far.tokens]]
                name = "far"
                host = "app1"
                {token}
            """)
            os.environ["HSMCTL_CONTEXT"] = "near"
            for label, kind in KINDS.items():
                hsmctl(f"key generate {kind} --label {label} --for sign")
                hsmctl(f"key export {label} --format ssh --out {label}.pub")
            yield relay


@contextmanager
def serving(line):
    """An agent without a command, and its socket."""
    words = ["env", "--default-signal=INT", "hsmctl", "key", "ssh-agent", *line.split(), "-o", "json"]
    with (
        Path("agent.log").open("w") as log,
        subprocess.Popen(words, stdout=subprocess.PIPE, stderr=log, text=True) as agent,
    ):
        try:
            printed = "".join(iter(agent.stdout.readline, "}\n")) + "}"
            document = json.loads(printed)
            validate(document, "key.ssh-agent@1")
            yield agent, document["data"]["socket"]
        finally:
            agent.terminate()


def connect(path):
    client = socket.socket(socket.AF_UNIX)
    client.settimeout(60)
    client.connect(path)
    return client


def ask(path, message):
    with connect(path) as client, client.makefile("rb") as answers:
        client.sendall(with_length(message))
        return answers.read(int.from_bytes(answers.read(4)))


def sign_request(label, flags=0):
    public_key = base64.b64decode(Path(f"{label}.pub").read_text().split()[1])
    return bytes([13]) + with_length(public_key) + with_length(b"data") + flags.to_bytes(4)


def test_every_key_type_signs_and_the_exit_code_is_the_commands(relay):
    Path("file").write_text("release")
    script = f"""
        for key in {" ".join(KINDS)}; do ssh-keygen -Y sign -f $key.pub -n file < file > $key.sig || exit; done
        echo $SSH_AUTH_SOCK; exit 42
    """
    ended = hsmctl(f"key ssh-agent {' '.join(KINDS)} -- sh -c '{script}'", (42,))
    assert not Path(ended.out.strip()).parent.exists()
    for label in KINDS:
        assert f'Signed data in the namespace "file" with {label}\n' in ended.err
        Path("allowed").write_text(f"releases {Path(f'{label}.pub').read_text()}")
        shell(f"ssh-keygen -Y verify -f allowed -I releases -n file -s {label}.sig < file")


def test_a_certificate_of_the_ca_logs_in_and_so_does_a_key_of_the_token(relay):
    make_key(Path("ann"))
    certify = f"ssh-keygen -s p256.pub -U -I ann -n {SSH_USER} -V +1h"
    hsmctl(f"key ssh-agent p256 -- {certify} ann.pub rsa.pub", says="Signed an SSH certificate with p256")
    login = f"ssh -F none -o UserKnownHostsFile=host/known_hosts -o BatchMode=yes -p {relay.port}"
    shell(f"{login} -o IdentityAgent=none -i ann 127.0.0.1 true")
    with_certificate = f"{login} -o CertificateFile=rsa-cert.pub 127.0.0.1 true"
    ended = hsmctl(f"key ssh-agent rsa -- {with_certificate}", says=f"Signed an SSH login as {SSH_USER} with rsa")
    assert "refused" not in ended.err


def test_bad_requests_are_refused_and_the_agent_goes_on(relay):
    with serving("rsa p256") as (agent, path), connect(path) as silent:
        assert stat.S_IMODE(Path(path).parent.stat().st_mode) == 0o700
        assert stat.S_IMODE(Path(path).stat().st_mode) == 0o600
        silent.sendall(b"\0\0\0\x09half")
        for refused in (sign_request("rsa"), sign_request("ed"), sign_request("p256")[:-1], b"", b"\xff"):
            assert ask(path, refused) == FAILURE
        with connect(path) as client:
            client.sendall((LONGEST_MESSAGE + 1).to_bytes(4))
            assert client.recv(9) == with_length(FAILURE)
            assert client.recv(9) == b""
        for change in (make_key(Path("own")), "-D"):
            shell(f"ssh-add {change}", (1,), SSH_AUTH_SOCK=path)
        listed = shell("ssh-add -L", SSH_AUTH_SOCK=path).stdout
        assert [line.split()[2] for line in listed.splitlines()] == ["rsa", "p256"]
        assert ask(path, sign_request("rsa", RSA_SHA2_256))[0] == SIGNATURE
    assert agent.returncode == 0
    assert not Path(path).parent.exists()
    log = Path("agent.log").read_text()
    assert log.count("Signed") == 1
    for reason in ("SHA-1", "does not offer that key", "malformed", "the limit is 262,144", "only lists its keys"):
        assert reason in log


def test_one_login_until_the_connection_is_lost(relay):
    before = relay.connections
    with serving("p256 -c far") as (agent, path):
        assert [ask(path, sign_request("p256"))[0] for _ in range(3)] == [SIGNATURE] * 3
        assert relay.connections == before + 1
        relay.cut()
        assert ask(path, sign_request("p256"))[0] == SIGNATURE
        assert relay.connections == before + 2
        agent.send_signal(signal.SIGINT)
        assert agent.wait(60) == 130
    assert not Path(path).parent.exists()


@pytest.mark.slow
def test_the_login_outlasts_the_time_limit(relay):
    before = relay.connections
    with serving("p256 -c far --timeout 6s") as (_, path):
        time.sleep(12)
        assert ask(path, sign_request("p256"))[0] == SIGNATURE
    assert relay.connections == before + 1


def test_a_password_that_is_refused_after_a_lost_connection_is_tried_once(relay):
    def change_pin(old, new):
        pins = f"--pin '{USER}:{old}' --new-pin '{USER}:{new}'"
        shell(f"pkcs11-tool --module {MODULE} --change-pin {pins}", SOFTHSM2_CONF="token/softhsm2.conf")

    with serving("p256 -c far") as (_, path):
        relay.cut()
        change_pin(PASSWORD, "rotated-password")
        assert [ask(path, sign_request("p256")) for _ in range(3)] == [FAILURE] * 3
        Path("pin").write_text("rotated-password")
        assert ask(path, sign_request("p256"))[0] == SIGNATURE
    assert Path("agent.log").read_text().count("CKR_PIN_INCORRECT") == 1


def test_another_key_of_the_same_name_does_not_sign(relay):
    generate = "key generate ec --label replaced --id 0a --for sign"
    hsmctl(generate)
    hsmctl("key export replaced --format ssh --out replaced.pub")
    with serving("replaced -c far") as (_, path):
        relay.cut()
        hsmctl("key rename replaced former --pair")
        hsmctl(f"{generate} --allow-duplicate")
        assert ask(path, sign_request("replaced")) == FAILURE
    assert "does not match the public key" in Path("agent.log").read_text()


def test_after_the_stated_time_the_command_goes_on_without_the_keys(relay):
    waits = "until [ ! -e $SSH_AUTH_SOCK ]; do sleep 0.02; done; exit 9"
    hsmctl(f"key ssh-agent ed --for 100ms -- sh -c '{waits}'", (9,), "no longer offered")


def test_sigterm_is_passed_on_and_ctrl_c_is_left_to_the_command(relay):
    hsmctl(
        "key ssh-agent ed -- sh -c 'kill -INT $PPID; ssh-add -l && kill $PPID; exec sleep 60'", (128 + 15,), "ED25519"
    )


def test_what_cannot_work_is_refused_before_the_command_runs(relay):
    hsmctl("key generate ec --size secp256k1 --label coin --for sign")
    hsmctl("key generate ec --label off --for sign")
    hsmctl("key disable off")
    hsmctl("key ssh-agent coin -- touch ran", (2,), "use a key of type RSA, P-256")
    hsmctl("key ssh-agent off -- touch ran", (2,), "no permission to sign")
    hsmctl("key ssh-agent ed nothing -- touch ran", (5,), "nothing")
    hsmctl("key ssh-agent -- touch ran -o json", (2,), "hsmctl: key ssh-agent: missing argument")
    hsmctl("key ssh-agent nothing -- no-such-program", (2,), "there is no such program")
    assert not Path("ran").exists()


def test_a_repeated_command_line_keeps_the_program_behind_the_options():
    command = root.get_command(None, "key").get_command(None, "ssh-agent")
    words = ["ca", "--for", "1h", "--", "ssh", "-o", "A=b", "--", "host"]
    context = command.make_context("hsmctl key ssh-agent", list(words))
    assert context.params["keys"] == ("ca",)
    assert command.as_typed(context, words[:3]).words[2:] == tuple(words)


def test_the_numbers_of_an_ecdsa_signature_are_as_short_as_possible_and_positive():
    message = signature_message("ecdsa-sha2-nistp256", b"\0\0\x01" + b"\x80\0\0")
    assert message.endswith(with_length(b"\0\0\0\x01\x01" + b"\0\0\0\x04\0\x80\0\0"))


def test_a_clients_text_cannot_control_the_terminal():
    assert "\x1b" not in SignRequest(b"", b"SSHSIG" + with_length(b"\x1b[2J"), 0).describe_data()


def test_a_sign_request_that_is_cut_anywhere_is_malformed():
    whole = bytes([13]) + with_length(b"key") + with_length(b"data") + bytes(4)
    assert parse_request(whole) == SignRequest(b"key", b"data", 0)
    for length in range(len(whole)):
        with pytest.raises(UsageError, match="malformed"):
            parse_request(whole[:length])
