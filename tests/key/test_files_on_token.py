"""Certificates, signatures and equal keys on a real token, in the forms that other programs write."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.judges import verify_request
from support.key.key_token import TokenWorld, tool

from hsmctl.base.errors import ExitCode


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TokenWorld]:
    """A token with two EC keys, an RSA key, and a signed file."""
    folder = tmp_path_factory.mktemp("files")
    with pytest.MonkeyPatch.context() as patch:
        world = TokenWorld(folder)
        patch.chdir(folder)
        (folder / "message").write_bytes(b"hello\n")
        for words in (("ec", "--label", "web"), ("ec", "--label", "other"), ("rsa", "--label", "code")):
            world.ok("key", "generate", *words, "--for", "sign", "-o", "json")
        for name in ("web", "other", "code"):
            world.ok("key", "selfsign", name, "--subject", f"CN={name}", "--out", f"{name}.crt")
        yield world
        world.real.stack.close()


def test_a_certificate_is_stored_only_for_its_own_key(world: TokenWorld) -> None:
    for key, file in (("web", "other.crt"), ("web", "code.crt"), ("code", "web.crt")):
        ran = world.run("key", "cert", "import", file, "--label", "c", "--key", key, "--on", "alpha")
        assert ran.code == ExitCode.CONFLICT
        assert "its public key does not match" in ran.err
    for key in ("web", "code"):
        world.ok("key", "cert", "import", f"{key}.crt", "--label", key, "--key", key)


def test_key_import_takes_a_certificate(world: TokenWorld) -> None:
    world.ok("key", "import", "other.crt", "--label", "imported")


def test_asn1_is_only_for_ecdsa_and_recognized_in_signatures(world: TokenWorld) -> None:
    refused = world.run("key", "sign", "code", "message", "--der", "--out", "code.sig", "--on", "alpha")
    assert refused.code == ExitCode.USAGE
    assert "only for ECDSA" in refused.err
    assert not Path("code.sig").exists()
    world.ok("key", "sign", "web", "message", "--der", "--out", "web.der")
    world.ok("key", "verify", "web", "message", "--signature", "web.der")
    signature = Path("web.der").read_bytes()
    Path("damaged").write_bytes(signature[:-1])
    for options in ((), ("--der",)):
        ran = world.run("key", "verify", "web", "message", "--signature", "damaged", *options, "--on", "alpha")
        assert ran.code == ExitCode.NO


def test_an_imported_ec_key_can_request_a_certificate(world: TokenWorld) -> None:
    tool(world.folder, "openssl", "ecparam", "-genkey", "-name", "prime256v1", "-out", "tls.pem")
    world.ok("key", "import", "tls.pem", "--label", "tls", "--for", "tls")
    world.ok("key", "csr", "tls", "--subject", "CN=tls", "--out", "tls.csr")
    verify_request("tls.csr")


def test_equal_keys_can_be_renamed_by_the_printed_command(world: TokenWorld) -> None:
    for _ in range(2):
        world.ok("key", "generate", "ec", "--label", "twin", "--id", "77", "--allow-duplicate", "-o", "json")
    listed = world.ok("key", "find", "twin", "class:private-key", "-o", "json").document["data"]["keys"]
    assert len({key["uri"] for key in listed}) == 1
    assert world.run("key", "delete", listed[0]["uri"], "--now", "x", "--confirm", "alpha").code == ExitCode.CONFLICT
    world.ok("key", "rename", listed[0]["uri"], "first")
    assert world.ok("key", "find", "first", "-o", "json").document["data"]["keys"]


def test_an_imported_ec_key_does_not_take_the_id_of_another_public_key(world: TokenWorld) -> None:
    for name in ("first", "second"):
        tool(world.folder, "openssl", "ecparam", "-genkey", "-name", "prime256v1", "-out", f"{name}.pem")
        tool(world.folder, "openssl", "ec", "-in", f"{name}.pem", "-pubout", "-out", f"{name}.pub")
    world.ok("key", "import", "first.pub", "--label", "half", "--id", "88")
    refused = world.run("key", "import", "second.pem", "--label", "half", "--id", "88", "--on", "alpha")
    assert refused.code == ExitCode.CONFLICT
    assert "belongs to another private key" in refused.err
    world.ok("key", "import", "first.pem", "--label", "half", "--id", "88")
    listed = world.ok("key", "find", "half", "-o", "json").document["data"]["keys"]
    assert sorted(key["object_class"] for key in listed) == ["private-key", "public-key"]


def test_only_a_raw_ecdsa_signature_names_the_form_of_openssl(world: TokenWorld) -> None:
    assert "is raw" in world.ok("key", "sign", "web", "message").err
    assert "is raw" not in world.ok("key", "sign", "web", "message", "--der").err
    assert "is raw" not in world.ok("key", "sign", "code", "message").err


@pytest.mark.parametrize(
    ("line", "warns"),
    [("csr", True), ("selfsign", True), ("csr --host a.example", False), ("selfsign --ca", False)],
)
def test_a_missing_alternative_name_is_pointed_out(world: TokenWorld, line: str, warns: bool) -> None:
    ran = world.ok("key", *line.split(), "web", "--subject", "CN=a.example")
    assert ("no subject alternative name" in ran.err) is warns
    assert ran.out.startswith("-----BEGIN")
