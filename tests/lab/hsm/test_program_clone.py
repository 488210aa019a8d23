"""Proves that other programs can use their own copy of the lab's keys, and that replication updates it."""

import getpass
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.serialization import load_der_public_key
from support.lab.live_lab import LiveLab, until

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.lab_client.values import CloneUser, LabOptions
from hsmctl.token.rules.key import KeyKind

pytestmark = pytest.mark.extended

LIBP11_PIN = 32
"""The maximum length of a PIN in libp11 (its eng_back.c), which OpenSSL's engine and nginx use."""


class Outside:
    """A key copy for another program, and the program's environment."""

    def __init__(self, live: LiveLab, name: str) -> None:
        clone = live.program.clone_for(name, None)
        self.folder, self.env = Path(clone.folder), dict(clone.env)

    def pkcs11_tool(self, *words: str) -> str:
        return self._run("pkcs11-tool", "--module", self.env["PKCS11_MODULE"], "--login", "--pin", self.pin, *words)

    def p11tool(self, *words: str) -> str:
        return self._run("p11tool", "--provider", self.env["PKCS11_MODULE"], "--login", "--set-pin", self.pin, *words)

    @property
    def pin(self) -> str:
        return Path(self.env["PKCS11_PIN_FILE"]).read_text()

    def _run(self, *command: str) -> str:
        environment = {**os.environ, **self.env}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, cwd=self.folder, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def live(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveLab]:
    lab = LiveLab(tmp_path_factory.mktemp("lab"), LabOptions(hsms=1, zones=1, seed_keys=0))
    try:
        lab.start()
        lab.create()
        lab.generate(lab.hsms()[0], KeyKind.RSA, "2048", "tls")
        yield lab
    finally:
        lab.program.reset()


@pytest.fixture(scope="module")
def outside(live: LiveLab) -> Outside:
    return Outside(live, "web")


def test_pkcs11_tool_signs_with_a_key_of_the_lab(outside: Outside) -> None:
    (outside.folder / "data").write_text("to be signed")
    key = ("--id", b"tls".hex())
    outside.pkcs11_tool("--sign", "--mechanism", "SHA256-RSA-PKCS", *key, "-i", "data", "-o", "signature")
    outside.pkcs11_tool("--read-object", "--type", "pubkey", *key, "-o", "public.der")
    public = load_der_public_key((outside.folder / "public.der").read_bytes())
    assert isinstance(public, RSAPublicKey)
    public.verify((outside.folder / "signature").read_bytes(), b"to be signed", PKCS1v15(), hashes.SHA256())


def test_p11tool_sees_keys_created_later(live: LiveLab, outside: Outside) -> None:
    assert "late" not in outside.p11tool("--list-all", "pkcs11:token=web")
    live.generate(live.hsms()[0], KeyKind.AES, "256", "late")
    until(lambda: "object=late" in outside.p11tool("--list-all", "pkcs11:token=web"))


def test_keys_created_by_the_program_are_not_replicated(live: LiveLab, outside: Outside) -> None:
    outside.pkcs11_tool("--keygen", "--key-type", "AES:16", "--label", "its own")
    assert b"its own" not in [key.identity.label for key in live.inventory(live.hsms()[0]).keys]
    assert "object=its%20own" in outside.p11tool("--list-all", "pkcs11:token=web")


def test_the_pin_is_short_enough_for_the_programs_there_are(outside: Outside) -> None:
    assert len(outside.pin) <= LIBP11_PIN


def test_a_name_always_gives_the_same_copy(live: LiveLab, outside: Outside, tmp_path: Path) -> None:
    assert live.program.clone_for("web", None).folder == str(outside.folder)
    (tmp_path / "thesis.txt").touch()
    with pytest.raises(Conflict, match="is not empty"):
        live.program.clone_for("other", str(tmp_path))
    with pytest.raises(UsageError, match="clone name"):
        live.program.clone_for("no/name", None)


def test_a_service_gets_a_copy_of_its_own_which_follows_its_password(live: LiveLab, tmp_path: Path) -> None:
    owner, folder = "nobody" if os.geteuid() == 0 else getpass.getuser(), tmp_path / "copies" / "service"
    for pin in ("ops_cu:first password", "ops_cu:second password"):
        live.program.clone_for("service", str(folder), CloneUser(owner=owner, pin=pin))
    assert {path.owner() for path in (folder, *folder.rglob("*"))} == {owner}
    assert folder.parent.stat().st_mode & 0o001
    service = Outside(live, "service")
    assert service.pin == "ops_cu:second password"
    assert "tls" in service.pkcs11_tool("--list-objects", "--type", "privkey")


@pytest.mark.parametrize("saved", ["Saved0by0hsmctl\n", "a password of thirty-two letters\n"])
def test_the_pin_logs_in_after_the_password_was_saved_anew(live: LiveLab, saved: str) -> None:
    secret = Path(live.program.clone_for("web", None).folder).parents[1] / "secrets" / "ops_cu"
    secret.write_text(saved)
    later = Outside(live, f"later-{len(saved)}")
    assert later.pin == later.pin.strip()
    assert len(later.pin) <= LIBP11_PIN
    assert "tls" in later.pkcs11_tool("--list-objects", "--type", "privkey")
