"""Tests initialization with a CA key on a real token, and that a wrong CA is refused before its key is used."""

import os
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from support.command_run import Ran
from support.initialization.certificates import csr, tampered
from support.initialization.initialization_world import CUSTOMER, OTHER_KEY, SHOWN, Plane, with_hsm
from support.initialization.memory_initialization import MemoryInitializations
from support.judges import verify_certificate
from support.key.key_token import TokenWorld
from support.world import CLUSTER, World

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import ExitCode
from hsmctl.base.secret import Secret
from hsmctl.base.settings import Context
from hsmctl.cluster.io.ca_signing import create_ca
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.cluster.rules.initialization import CaChoice, CaKind
from hsmctl.connection import Connection
from hsmctl.initialization.io.ca_choice import NamedAuthorities


class CaWorld(TokenWorld):
    """An uninitialized cluster in memory, and a real token with a CA's key."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, ("vault",))
        self.begin()

    def begin(self, plane: Plane | None = None) -> None:
        """Start with another cluster and no stored progress."""
        self.plane = plane or with_hsm()
        self.ceremonies = MemoryInitializations()
        World.__post_init__(self)
        self.journal.written.clear()

    def hsmctl(
        self,
        context: Context | None = None,
        *,
        folder: Path = Path("/nonexistent/hsmctl"),
        ask: Callable[[str], Secret] = lambda _: Secret("correct horse"),
    ) -> Connection:
        connection = World.hsmctl(self, context or self.context, folder=self.folder / "state", ask=ask)
        connection.tokens, connection.outside[CertificateChecker] = self.real, CertificateChecker()
        return connection

    def make_ca(self, label: str, *what: str) -> None:
        """Make a key and its self-signed certificate, in a file and on the token."""
        on = ("--on", "vault")
        self.works("key", "generate", *what, "--label", label, *on)
        self.works(
            *("key", "selfsign", label, "--subject", f"CN={label}", "--ca", "--days", "3652"),
            *("--out", f"{label}.crt", *on),
        )
        self.works("key", "cert", "import", f"{label}.crt", "--label", label, "--key", label, *on)

    def works(self, *words: str) -> Ran:
        ran = self.run(*words)
        assert ran.code == 0, ran.err
        return ran

    def verified(self) -> None:
        self.works("cluster", "init", "verify", CLUSTER)

    def signatures(self) -> list[Any]:
        """The journal's records of uses of the CA's key."""
        return [each for each in self.journal.written if each["kind"] == "ca-sign"]


KEYS = {
    "rsa2048": ("rsa", "--size", "2048"),
    "rsa3072": ("rsa", "--size", "3072"),
    "p256": ("ec", "--size", "P-256"),
    "p384": ("ec", "--size", "P-384"),
    "p521": ("ec", "--size", "P-521"),
}
HASHES = {"rsa2048": "sha256", "rsa3072": "sha384", "p256": "sha256", "p384": "sha384", "p521": "sha512"}


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CaWorld]:
    """A token with a CA of every kind, made by hsmctl."""
    folder = tmp_path_factory.mktemp("ca")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        world = CaWorld(folder)
        for label, what in KEYS.items():
            world.make_ca(label, *what)
        yield world
        world.real.stack.close()


@pytest.fixture
def world(made: CaWorld) -> CaWorld:
    made.begin()
    return made


def sign(world: CaWorld, key: str, *more: str) -> Ran:
    return world.run("cluster", "init", "sign", CLUSTER, "--ca-token", "vault", "--ca-key", key, *more)


@pytest.mark.parametrize("label", KEYS)
def test_a_key_on_the_token_signs_and_openssl_verifies_it(world: CaWorld, label: str) -> None:
    world.verified()
    signing = sign(world, label, "--ca-cert", f"{label}.crt")
    assert signing.code == 0
    assert ".customer_ca " in signing.err
    Path("signed.pem").write_text(world.ceremonies.documents[CLUSTER, "signed.pem"])
    signed = x509.load_pem_x509_certificate(Path("signed.pem").read_bytes())

    when = str(int(world.clock.now().timestamp()))
    verify_certificate("signed.pem", f"{label}.crt", f"-attime {when} -purpose sslserver")
    assert signed.signature_hash_algorithm is not None
    assert signed.signature_hash_algorithm.name == HASHES[label]
    assert world.ceremonies.load(CLUSTER).signed_by == f"CA key {label} on vault"
    (used,) = world.signatures()
    assert used["token"] == "vault"
    assert f"object={label};type=private" in str(used["key"])


def test_a_whole_initialization_with_key_and_certificate_on_the_token(world: CaWorld) -> None:
    ca = ("--ca-token", "vault", "--ca-key", "pkcs11:object=p384")
    world.recovery.admitted[CLUSTER] = ["10.0.0.0/16"]
    ran = world.works("cluster", "init", CLUSTER, *ca, "--confirm", CLUSTER[-6:])

    assert "CA key pkcs11:object=p384 on vault" in ran.err
    assert world.plane.held[CLUSTER].state is ClusterState.INITIALIZED
    assert world.ceremonies.documents[CLUSTER, "anchor.pem"] == Path("p384.crt").read_text()
    assert len(world.signatures()) == 1


def refused(world: CaWorld, ran: Ran, code: ExitCode, says: str) -> None:
    """The command was refused for this reason, the key was not used, and nothing was stored."""
    assert ran.code == code, ran.err
    assert says in ran.err, ran.err
    assert (CLUSTER, "signed.pem") not in world.ceremonies.documents
    assert world.signatures() == []


def test_the_certificate_of_another_key_is_refused(world: CaWorld) -> None:
    world.verified()
    refused(world, sign(world, "p384", "--ca-cert", "p256.crt"), ExitCode.CONFLICT, "not match the CA's key")


def test_a_trust_anchor_that_breaks_a_rule_is_refused_before_the_key_is_used(world: CaWorld) -> None:
    world.verified()
    below = CUSTOMER.below("issuing", world.clock.now())
    Path("issuing.crt").write_text(below.pem)
    refused(world, sign(world, "p384", "--ca-cert", "issuing.crt"), ExitCode.CONFLICT, "is not issued by itself")
    world.works("key", "selfsign", "p384", "--subject", "CN=x", "--out", "leaf.crt", "--on", "vault")
    refused(world, sign(world, "p384", "--ca-cert", "leaf.crt"), ExitCode.CONFLICT, "is not a CA")


def test_a_csr_with_a_wrong_signature_is_not_signed(made: CaWorld) -> None:
    made.begin(with_hsm(replace(SHOWN, csr=tampered(csr(OTHER_KEY), b"somebody", b"somebudy"))))
    made.works("cluster", "init", "verify", CLUSTER)
    refused(made, sign(made, "p384"), ExitCode.CONFLICT, "its own signature does not verify")


@pytest.mark.parametrize(
    ("words", "code", "says"),
    [
        (["--ca-token", "nowhere", "--ca-key", "p384"], ExitCode.CONFLICT, "no token nowhere"),
        (["--ca-token", "vault", "--ca-key", "nobody"], ExitCode.CONFLICT, "no key nobody"),
        (["--ca-token", "vault"], ExitCode.USAGE, "needs --ca-key"),
        (["--ca-token", "vault", "--ca-key", "p384", "--ca-key-out", "x"], ExitCode.USAGE, "are mutually exclusive"),
        (["--ca-token", "vault", "--ca-key", "p384", "--ca-passphrase-file", "x"], ExitCode.USAGE, "PIN comes from"),
        (["--ca-token", "vault", "--ca-key", "p384", "--ca-cert", "gone.crt"], ExitCode.CONFLICT, "No such file"),
    ],
)
def test_wrong_ca_options_are_refused(world: CaWorld, words: list[str], code: ExitCode, says: str) -> None:
    world.verified()
    refused(world, world.run("cluster", "init", "sign", CLUSTER, *words), code, says)


def test_a_key_without_a_certificate_on_the_token_needs_a_file(world: CaWorld) -> None:
    world.verified()
    world.works("key", "generate", "ec", "--label", "bare", "--on", "vault")
    refused(world, sign(world, "bare"), ExitCode.CONFLICT, "vault has no certificate")


def test_a_ca_in_one_file_signs_and_its_key_is_not_stored(world: CaWorld) -> None:
    world.verified()
    Path("passphrase").touch(0o600)
    Path("passphrase").write_text("a passphrase")
    Path("both.pem").write_bytes(b"".join(create_ca("both", Secret("a passphrase"), world.clock.now(), rsa_key=False)))
    files = ("--ca-key", "both.pem", "--ca-cert", "both.pem", "--ca-passphrase-file", "passphrase")
    world.works("cluster", "init", "sign", CLUSTER, *files)
    assert "PRIVATE KEY" not in world.ceremonies.documents[CLUSTER, "anchor.pem"]


def test_a_passphrase_from_a_pipe_serves_the_check_and_the_signature(world: CaWorld) -> None:
    Path("both.pem").write_bytes(b"".join(create_ca("both", Secret("a passphrase"), world.clock.now(), rsa_key=False)))
    reading_end, writing_end = os.pipe()
    os.write(writing_end, b"a passphrase")
    os.close(writing_end)
    choice = CaChoice(ca=CaKind.FILE, key="both.pem", certificate="both.pem", passphrase_file=f"/dev/fd/{reading_end}")
    authorities = world.hsmctl().use(NamedAuthorities)
    with os.fdopen(reading_end):
        authorities.check_usable(choice)
        assert "BEGIN CERTIFICATE" in authorities.open(choice).sign(SHOWN.csr)


@pytest.mark.parametrize(
    ("key", "certificate", "says"),
    [
        ("nobody", "p384.crt", "no key nobody"),
        ("p384", "p256.crt", "not match the CA's key"),
        ("unwrapper", "p384.crt", "cannot sign"),
    ],
)
def test_an_unusable_ca_is_refused_before_an_hsm_is_bought(world: CaWorld, key, certificate, says) -> None:
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], hsms=())
    if key == "unwrapper":
        world.works("key", "generate", "rsa", "--size", "2048", "--for", "kek", "--label", key, "--on", "vault")
    ca = ("--ca-token", "vault", "--ca-key", key, "--ca-cert", certificate, "--allow-unreachable", "a test")
    refused(world, world.run("cluster", "init", CLUSTER, *ca, "--confirm", CLUSTER[-6:]), ExitCode.CONFLICT, says)
    assert world.plane.held[CLUSTER].hsms == ()


def test_an_unusable_certificate_gets_no_plan_that_buys_an_hsm(world: CaWorld) -> None:
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], hsms=())
    Path("below.crt").write_text(CUSTOMER.below("issuing", world.clock.now()).pem)
    ran = world.run("cluster", "init", CLUSTER, "--ca-key", "ca.key", "--ca-cert", "below.crt", "--dry-run")
    refused(world, ran, ExitCode.CONFLICT, "is not issued by itself")
