"""`key derive` with HKDF, into a file or a key."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.world import HSMS, World, aes, aws_context

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.entries import TokenEntry

HKDF = ("key", "derive", "db-kek-000", "--hkdf", "sha256", "--info", "tenant 42")
_TOKENS = tuple(TokenEntry(name=name, module="/lib/hkdf.so", cluster="vault") for name in HSMS)
VAULT = replace(aws_context(), tokens=_TOKENS)
"""Another vendor's cluster: CloudHSM has no HKDF."""


def test_a_derived_secret_is_written_to_a_new_private_file(tmp_path: Path) -> None:
    out = tmp_path / "secret.bin"
    ran = hsmctl(World(), *HKDF, "--bits", "128", "--out", str(out), context=VAULT)
    assert (ran.code, ran.out) == (0, f"✓ {out}: 16 bytes, hkdf sha256 with db-kek-000\n")
    assert (out.stat().st_size, out.stat().st_mode & 0o777) == (16, 0o600)
    assert hsmctl(World(), *HKDF, "--out", str(out), context=VAULT).code == ExitCode.CONFLICT


def test_a_derived_key_is_listed_by_every_hsm_and_in_the_journal() -> None:
    world = World()
    ran = hsmctl(world, *HKDF, "--label", "tenant-42", "--for", "data", "-o", "json", context=VAULT)
    told = json.loads(ran.out)["data"]
    assert ran.code == 0, ran.err
    assert (told["made"]["label"], told["written_to"], told["seen_on"]) == ("tenant-42", "", list(HSMS))
    assert {"encrypt", "decrypt", "sensitive"} <= {*told["made"]["attributes"]}
    assert [record["kind"] for record in world.journal.written] == ["key-derive"]
    assert hsmctl(world, *HKDF, "--label", "tenant-42", context=VAULT).code == ExitCode.CONFLICT


def test_a_derived_key_gets_one_direction_only_with_attr() -> None:
    refused = hsmctl(World(), *HKDF, "--label", "tenant-42", "--for", "encrypt", context=VAULT)
    assert refused.code == ExitCode.USAGE
    assert "--attr encrypt=true" in refused.err
    ran = hsmctl(World(), *HKDF, "--label", "tenant-42", "--attr", "encrypt=true", context=VAULT)
    assert "The secret key can encrypt, and is not extractable." in ran.out


@pytest.mark.parametrize(
    "words",
    [
        (),
        ("--hkdf", "sha256"),
        ("--hkdf", "sha256", "--peer", "x", "--out", "y"),
        ("--hkdf", "sha256", "--label", "x", "--out", "y"),
        ("--peer", "x", "--label", "y"),
        ("--hkdf", "sha256", "--out", "y", "--bits", "12"),
        ("--hkdf", "sha256", "--out", "y", "--salt", "xyz"),
    ],
)
def test_what_makes_no_sense_is_refused_before_anything_is_used(words: tuple[str, ...]) -> None:
    world = World([aes("master")])
    assert hsmctl(world, "key", "derive", "master", *words).code == ExitCode.USAGE
    assert world.journal.written == []


@pytest.mark.parametrize("option", ["--info=other", "--salt=01", "--bits=128", "--hkdf=sha384", "--kind=generic"])
def test_a_key_is_derived_once_and_another_is_refused(option: str) -> None:
    world = World()
    words = (*HKDF, "--label", "tenant-42", "--if-missing", "--json")
    runs = [hsmctl(world, *words, context=VAULT) for _ in range(2)]
    assert runs[1].code == ExitCode.OK, runs[1].err
    assert [ran.document["changed"] for ran in runs] == [True, False]
    assert "not as requested" in hsmctl(world, *words, option, context=VAULT).err
