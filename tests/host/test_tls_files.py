"""A host says which of its client certificates and keys are unusable, and sends no private key."""

import json
import os
import ssl
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.serialization import pkcs12
from support.initialization import certificates
from support.world import CLUSTER, NOW

from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Conflict
from hsmctl.base.findings import FindingLevel
from hsmctl.base.key_recognition import holds_key
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.client_setup import HostClients
from hsmctl.host.rules.client_check import ClientFinding, ExpectedClient, check_client

CA = certificates.root("clients", NOW)
APP = CA.below("app", NOW, ca=False)
SETTINGS = ("client_cert_hsm_tls_path", "client_key_hsm_tls_path")
OLDER_SETTINGS = ("client_cert_path", "client_key_path")


def key_pem(holder: certificates.Issuer, passphrase: bytes = b"") -> str:
    encryption = serialization.BestAvailableEncryption(passphrase) if passphrase else serialization.NoEncryption()
    return holder.key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption).decode()


def without_second_line(pem: str) -> str:
    return pem.replace(pem.splitlines(keepends=True)[1], "")


KEY = key_pem(APP)


class Host:
    """This machine as a client host whose library has a client certificate and its key."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.certificate = folder / "app.crt"
        self.certificate.write_text(APP.pem)
        self.key = folder / "app.key"
        self.key.write_text(KEY)
        self.ca = folder / "ca.crt"
        entry = ClientEntry(name="local", cli=str(folder / "cloudhsm-cli"), config_folder=str(folder))
        self.clients = HostClients(HostConnections({}), [entry], SystemClock())

    def configure(self, settings: tuple[str, ...] = SETTINGS) -> None:
        paths = dict(zip(settings, (str(self.certificate), str(self.key)), strict=False))
        entry = {"hsm_ca_file": str(self.ca), "servers": [{"hostname": "10.0.0.9"}], **paths}
        (self.folder / "cloudhsm-pkcs11.cfg").write_text(json.dumps({"clusters": [{"cluster": entry}]}))

    def findings(self, settings: tuple[str, ...] = SETTINGS) -> list[ClientFinding]:
        self.configure(settings)
        expected = ExpectedClient(cluster_id=CLUSTER, hsm_type="hsm2m.medium", hsms=(), trusted={})
        findings = check_client(self.clients.inspect("local"), expected, NOW)
        return [finding for finding in findings if finding.what == "client certificate"]

    def replace_program(self, name: str, script: str) -> None:
        (self.folder / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.folder / name).chmod(0o700)


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.delenv("CLOUDHSM_CONFIG_FILENAME", raising=False)
    return Host(tmp_path)


FAULTS = {
    "empty key": ("app.key", "", "is empty"),
    "text for a key": ("app.key", "soon\n", "is not a private key in PEM"),
    "damaged key": ("app.key", without_second_line(KEY), "is not a private key in PEM"),
    "encrypted key": ("app.key", key_pem(APP, b"secret"), "has a passphrase"),
    "other key": ("app.key", key_pem(CA), "is not the key of the certificate"),
    "empty certificate": ("app.crt", "", "is empty"),
    "damaged certificate": ("app.crt", without_second_line(APP.pem), "is not a certificate in PEM"),
    "key for a certificate": ("app.crt", KEY, "is not a certificate in PEM"),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_an_unusable_file_is_an_error(host, fault):
    name, content, says = FAULTS[fault]
    (host.folder / name).write_text(content)
    assert [(found.level, found.says) for found in host.findings()] == [
        (FindingLevel.BAD, f"{host.folder / name} {says}")
    ]


@pytest.mark.parametrize("fault", [name for name in FAULTS if name.endswith(" key")])
def test_an_unusable_key_is_not_configured(host, fault):
    _, content, says = FAULTS[fault]
    host.key.write_text(content)
    with pytest.raises(Conflict, match=says):
        host.clients.check_key("local", str(host.key), str(host.certificate))


def test_a_certificate_with_its_chain_and_its_key_in_one_file_is_in_order(host):
    host.certificate.write_text(APP.pem + CA.pem + KEY)
    host.key = host.certificate
    assert host.findings() == []


def test_a_certificate_without_a_key_is_an_error(host):
    (finding,) = host.findings(SETTINGS[:1])
    assert finding.says == f"{host.certificate} is configured without its key"


def test_the_older_settings_are_checked_too(host):
    host.key.unlink()
    (finding,) = host.findings(OLDER_SETTINGS)
    assert finding.says == f"no such file: {host.key}"
    assert finding.fix.endswith(f"edit client_cert_path and client_key_path in {host.folder}/cloudhsm-pkcs11.cfg")


@pytest.mark.parametrize(
    ("program", "script", "why"),
    [("openssl", "exit 127", "openssl is not installed"), ("ls", "echo Permission denied >&2; exit 2", "cannot read")],
)
def test_what_cannot_be_tested_is_a_note(host, program, script, why):
    host.replace_program(program, script)
    (finding,) = host.findings()
    assert finding.is_untested
    assert why in finding.says


def test_a_key_in_a_named_pipe_is_left_to_the_application(host):
    host.key.unlink()
    os.mkfifo(host.key)
    (finding,) = host.findings()
    assert finding.is_untested


@pytest.mark.parametrize("content", [KEY + APP.pem, APP.pem + KEY], ids=["first", "last"])
def test_a_key_beside_the_certificate_stays_on_the_host(host, content):
    host.certificate.write_text(content)
    assert host.clients.read("local", str(host.certificate)) == APP.pem


def key_der(form: serialization.PrivateFormat, passphrase: bytes = b"") -> bytes:
    encryption = serialization.BestAvailableEncryption(passphrase) if passphrase else serialization.NoEncryption()
    return APP.key.private_bytes(serialization.Encoding.DER, form, encryption)


KEY_FILES = {
    "PEM": KEY.encode(),
    "PEM in UTF-16": KEY.encode("utf-16"),
    "PEM in one line": (APP.pem + KEY).replace("\n", "\\n").encode(),
    "DER": key_der(serialization.PrivateFormat.TraditionalOpenSSL),
    "PKCS#8": key_der(serialization.PrivateFormat.PKCS8),
    "encrypted PKCS#8": key_der(serialization.PrivateFormat.PKCS8, b"secret"),
    "PKCS#12": pkcs12.serialize_key_and_certificates(b"app", APP.key, None, None, serialization.NoEncryption()),
    "Java": b"\xfe\xed\xfe\xed secret",
    "PuTTY": b"PuTTY-User-Key-File-3: secret",
    "JWK": b'{"kty": "EC", "d": "secret"}',
}
BLANK_KEY = f"-----BEGIN PRIVATE KEY-----\n{'A' * 32}\n-----END PRIVATE KEY-----\n"


def received_ca(host: Host, content: bytes) -> str:
    host.ca.write_bytes(content)
    host.configure()
    return host.clients.inspect("local").ca_files[str(host.ca)]


@pytest.mark.parametrize("form", KEY_FILES)
def test_a_key_in_the_ca_file_stays_on_the_host_and_is_still_recognized(host, form):
    received = received_ca(host, KEY_FILES[form] + b"\n" + CA.pem.encode())
    assert received == BLANK_KEY + CA.pem
    assert holds_key(received.encode())
    assert host.clients.read("local", str(host.ca)) == CA.pem


@pytest.mark.parametrize(
    ("content", "expected"),
    [(b"", ""), (ssl.PEM_cert_to_DER_cert(CA.pem), "\n"), (CA.pem.encode(), CA.pem)],
    ids=["empty", "DER", "PEM"],
)
def test_a_ca_file_without_a_key_can_be_replaced(host, content, expected):
    assert received_ca(host, content) == expected


def test_a_ca_file_from_windows_is_read(host):
    text = "\ufeff" + CA.pem.replace("\n", "\r\n")
    assert received_ca(host, text.encode()) == text
