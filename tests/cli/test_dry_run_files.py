"""Every dry run refuses an input file that the real run refuses: a missing one, an empty one, one of the wrong kind."""

import json
from dataclasses import replace
from functools import cache
from pathlib import Path
from types import SimpleNamespace

import click
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    load_pem_private_key,
)
from support.access.approval_files import private_key
from support.changes import scenes
from support.changes.meanwhile import interrupt
from support.changes.ordinary_world import with_kms
from support.changes.scenes import END, SCENES, RealTokens, Scene
from support.command_parameters import EVERY
from support.initialization import certificates
from support.world import NOW

from hsmctl.base.errors import ExitCode
from hsmctl.base.secret import PromptKind, Source, SourceKind, read_secret
from hsmctl.cli.parameters import OutputPath
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.initialization.io.hardware_identity import HardwareRoots, HardwareVerifier

pytestmark = pytest.mark.extended

PASSPHRASE = b"a long passphrase"
DRY_VERBS = {path for path, _, parameter in EVERY if parameter.name == "dry_run"}
INPUTS = {
    (path, parameter.opts[0])
    for path, _, parameter in EVERY
    if path in DRY_VERBS
    and not isinstance(parameter.type, OutputPath)
    and (
        isinstance(parameter.type, click.Path)
        or parameter.metavar in ("FILE", "FOLDER", "PATH")
        or parameter.name == "file"
        or "PEM file" in (getattr(parameter, "help", None) or "")
    )
}
NO_INPUT_FILE = {
    "--bundle": "written by the command",
    "--ca-key-out": "written by the command",
    "--csr-out": "written by the command",
    "--client-cert": "on the client host",
    "--client-key": "on the client host",
    "--module": "on the client host",
    "--home": "on the client host",
    "--wheels": "a folder, which the planner reads: tests/access/test_key_packages.py",
}


@cache
def good_files() -> dict[str, bytes]:
    def encrypted(key) -> bytes:
        return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(PASSPHRASE))

    ca = certificates.root("Example", NOW, ec.generate_private_key(ec.SECP256R1()))
    policy = {"Statement": [{"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "kms:*", "Resource": "*"}]}
    return {
        "mfa.key": private_key(),
        "locked.key": encrypted(load_pem_private_key(private_key(), None, unsafe_skip_rsa_key_validation=True)),
        "passphrase": PASSPHRASE,
        "ca.key": encrypted(ca.key),
        "ca.crt": ca.pem.encode(),
        "root.crt": ca.pem.encode(),
        "root2.crt": ca.pem.encode(),
        "signed.crt": ca.below("cluster", NOW, ca=False).pem.encode(),
        "policy.json": json.dumps(policy).encode(),
    }


def real_certificates(world) -> None:
    def verifier(roots) -> HardwareVerifier:
        files = {name: Path(getattr(roots, name)) for name in ("aws_root", "manufacturer_root")}
        return HardwareVerifier(**files, clock=world.clock)

    world.more_outside = {CertificateChecker: CertificateChecker(), HardwareRoots: SimpleNamespace(verifier=verifier)}


def write_good_files(_) -> None:
    for name, content in good_files().items():
        Path(name).touch(0o600)
        Path(name).write_bytes(content)


def signed_manifest(world) -> None:
    assert world.sign("--out", "signed.json").code == ExitCode.OK


def scene_of(verb: str, options: str = "", *before) -> Scene:
    """Return the verb's first scene that succeeds, with more options and causes."""
    scene = OWN_SCENES.get(verb) or next(each for each in SCENES if each.line.startswith(verb) and not each.refusal)
    return replace(scene, line=f"{scene.line} {options}", before=(write_good_files, *scene.before, *before))


WITH_MFA = scenes._user("admin", mfa=True)
OWN_SCENES = {
    "client add": Scene("client add app1", world=with_kms),
    "client fix": Scene("client fix app1", world=with_kms),
    "key set": Scene(f"key set kek trusted=true {END}"),
    "key cert import": Scene(
        "key cert import --key web --on alpha web.crt",
        ("key generate ec --label web --on alpha", "key selfsign web --subject CN=a.test --out web.crt --on alpha"),
        scenes.real,
    ),
    "user mfa enrol": Scene(f"user mfa enrol ann --key rsa.pem {END}"),
    "integration apply": Scene(
        "integration apply web --host app1 --server-name a.test --key web --product nginx --on alpha",
        (
            "key generate ec --label web --on alpha",
            "key generate ec --label ca --on alpha",
            "key selfsign web --subject CN=a.test --host a.test --out web.crt --on alpha",
            "key selfsign ca --subject CN=CA --ca --out issuer.crt --on alpha",
        ),
        scenes.real,
    ),
}
_ROOTS = "--aws-root root.crt --manufacturer-root root2.crt"
_SOFTWARE_CA = (f"{_ROOTS} --ca-key ca.key --ca-cert ca.crt --ca-passphrase-file passphrase", real_certificates)
_OFFLINE_CA = (f"{_ROOTS} --trust-anchor ca.crt --signed-cert signed.crt", real_certificates)
_MANIFEST = ("--manifest signed.json --signer signed.json.pem", signed_manifest)
SETUPS = {
    "--admin-key": ("--admin-key mfa.key", WITH_MFA),
    "--passphrase-file": ("--admin-key locked.key --passphrase-file passphrase", WITH_MFA),
    **dict.fromkeys(("--aws-root", "--manufacturer-root", "--ca-key", "--ca-passphrase-file"), _SOFTWARE_CA),
    "--ca-cert": _SOFTWARE_CA,
    "--trust-anchor": _OFFLINE_CA,
    "--signed-cert": _OFFLINE_CA,
    "--manifest": _MANIFEST,
    "--signer": _MANIFEST,
    "--ca": ("--ca ca.pem", scenes.no_ca),
    "--policy": ("--policy policy.json",),
    "--key": ("",),
    "file": ("",),
    "--cert": ("--cert web.crt",),
    "--password-file": ("--self-signed --password-file passphrase",),
    ("integration apply", "--ca-cert"): ("--ca-key ca --ca-cert issuer.crt",),
}
"""The options and causes with which a verb reads the file of an option."""
INPUTS.remove(("key cert import", "--passphrase-file"))  # it is read only for an encrypted keystore
CASES = sorted((verb, option) for verb, option in INPUTS if option not in NO_INPUT_FILE)


@pytest.fixture(scope="module", autouse=True)
def _tokens(tmp_path_factory):
    with RealTokens.opened(tmp_path_factory.mktemp("tokens")):
        yield


def run(world, line: str):
    """Run a line; passphrases come from the file, as `Session.ask` arranges it outside the tests."""

    def watch(connection) -> None:
        ask = connection.ask
        source = Source(SourceKind.FILE, ("passphrase",))
        connection.ask = lambda prompt: (
            read_secret(source, ask) if prompt.kind is PromptKind.PASSPHRASE else ask(prompt)
        )

    return scenes.run(world, line, SimpleNamespace(watch=watch))


def spoil(file: Path, fault: str) -> None:
    if fault == "missing":
        file.unlink()
    elif fault == "empty":
        file.write_bytes(b"")
    else:
        is_key = b"PRIVATE KEY" in file.read_bytes()
        file.write_bytes(good_files()["ca.crt" if is_key else "mfa.key"])


@pytest.mark.parametrize(("verb", "option"), CASES)
def test_a_dry_run_refuses_a_bad_file_like_the_real_run(verb, option, tmp_path):
    scene = scene_of(verb, *SETUPS.get((verb, option), SETUPS[option]))
    words = scene.line.split()
    file = Path(words[words.index(option) + 1] if option in words else words[-1])
    for fault in ("missing", "empty", "wrong kind"):
        if (option, fault) == ("--password-file", "wrong kind"):  # any text can be a password
            continue
        with scene.set_up(tmp_path / fault) as world:
            if fault == "missing":
                passed = run(world, f"{scene.line} --dry-run")
                assert passed.code == ExitCode.OK, passed.out + passed.err
            spoil(file, fault)
            rehearsal = run(world, f"{scene.line} --dry-run")
            assert rehearsal.code not in (ExitCode.OK, ExitCode.BUG), fault + rehearsal.out
            assert rehearsal.code == run(world, scene.line).code, fault + rehearsal.err


@pytest.mark.parametrize(
    ("scene", "says"),
    [
        (scene_of("quorum register", "--key locked.key"), "a dry run asks for no passphrase"),
        (scene_of("quorum register", "--key pkcs11:token=vault;object=ann"), "does not log in to its token"),
        (scene_of("quorum delete", "--admin-key locked.key", WITH_MFA), "a dry run asks for no passphrase"),
        (scene_of("cluster up", "--ca-key ca.key --ca-cert ca.crt"), "a dry run asks for no passphrase"),
    ],
    ids=str,
)
def test_a_dry_run_says_which_key_it_has_not_opened(scene, says, tmp_path):
    with scene.set_up(tmp_path / "world") as world:
        ran = run(world, f"{scene.line} --dry-run")
    assert ran.code == ExitCode.OK, ran.err
    assert says in ran.out


@pytest.mark.parametrize(
    "scene",
    [scene_of("cluster up", "--ca-key-out ../new.key"), scene_of("quorum delete", "--admin-key unused.key")],
    ids=str,
)
def test_a_dry_run_needs_no_file_that_the_real_run_does_not_need(scene, tmp_path):
    with scene.set_up(tmp_path / "world") as world:
        ran = run(world, f"{scene.line} --dry-run")
    assert ran.code == ExitCode.OK, ran.err
    assert "can be used" not in ran.out


def test_the_dry_run_of_a_resume_refuses_a_key_that_is_gone(tmp_path):
    scene = scene_of("quorum register")
    with scene.set_up(tmp_path / "world") as world:
        resume = interrupt(world, scene.line)
        Path("rsa.pem").unlink()
        assert "No such file" in run(world, f"{resume} --dry-run").err
