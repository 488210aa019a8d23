"""`key generate`: the new key, the journal and refusals."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.token.memory_tokens import FakeToken
from support.world import ACCOUNT, HSMS, World, lab_context

from hsmctl.base.errors import DeviceError, ExitCode, Unreachable
from hsmctl.base.settings import Context


def test_a_new_key_is_listed_by_every_hsm() -> None:
    world = World()
    ran = hsmctl(world, "key", "generate", "AES", "--label", "payments", "--id", "0a01")

    assert ran.code == ExitCode.OK
    assert "payments  AES-256  secret-key  0a01" in ran.out
    assert f"✓ Present on {', '.join(HSMS)}" in ran.out
    assert ran.err.startswith("next: hsmctl key list lab")
    assert [world.tokens.held[name][-1].identity.label for name in HSMS] == [b"payments"] * 3


def test_a_key_pair_has_the_requested_curve() -> None:
    document = hsmctl(World(), "key", "generate", "ec", "--label", "tls", "--size", "P-384", "-o", "json").document
    assert [(key["object_class"], key["curve"]) for key in document["data"]["keys"]] == [
        ("private-key", "P-384"),
        ("public-key", "P-384"),
    ]


def test_a_key_missing_on_an_hsm_is_a_partial_result() -> None:
    world = World()
    world.tokens.replicate = False
    ran = hsmctl(world, "key", "generate", "AES", "--label", "lonely", "--on", HSMS[1])

    assert ran.code == ExitCode.PARTIAL
    assert f"Present on {HSMS[1]}" in ran.out
    assert f"× Timed out waiting for the key on {HSMS[0]}, {HSMS[2]}" in ran.out
    assert ran.err.startswith("next: hsmctl sync check lab")


@pytest.mark.parametrize("unread", HSMS[:2])
def test_no_key_is_created_if_an_hsm_could_not_be_asked_for_the_label(unread: str) -> None:
    world = World()
    world.tokens.errors[unread] = Unreachable(unread, "down")
    ran = hsmctl(world, "key", "generate", "AES", "--label", "payments")

    assert ran.code == ExitCode.UNKNOWN
    assert f"{unread}: down" in ran.err
    assert world.journal.written == []
    assert world.tokens.held == World().tokens.held


class FullToken(FakeToken):
    def generate(self, spec):
        raise DeviceError("the HSM refused", "it is full", ckr="CKR_DEVICE_MEMORY")


def test_the_journal_records_start_and_end() -> None:
    world = World()
    hsmctl(world, "key", "generate", "AES", "--label", "payments")
    world.tokens.token_for = FullToken
    hsmctl(world, "key", "generate", "AES", "--label", "refunds")

    kinds = [record["kind"] for record in world.journal.written]
    assert kinds == ["key-generate", "key-generated", "key-generate", "key-not-generated"]
    assert world.journal.written[1]["seen_on"] == HSMS


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        (["AES", "--label", "db-kek-001"], ExitCode.CONFLICT),
        (["RSA", "--label", "x", "--size", "1024"], ExitCode.USAGE),
        (["DES", "--label", "x"], ExitCode.USAGE),
        (["AES", "--label", ""], ExitCode.USAGE),
        (["AES"], ExitCode.USAGE),
        (["AES", "--label", "x", "--id", "zz"], ExitCode.USAGE),
        (["AES", "--label", "x", "--on", "hsm-nope"], ExitCode.CONFLICT),
    ],
)
def test_invalid_options_create_no_key(arguments: list[str], code: ExitCode) -> None:
    world = World()
    ran = hsmctl(world, "key", "generate", *arguments)

    assert ran.code == code
    assert ran.out == ""
    assert all(len(keys) == 5 for keys in world.tokens.held.values())


@pytest.mark.parametrize(
    "context",
    [
        Context(account_id=ACCOUNT),
        replace(lab_context(), read_only=True),
        replace(lab_context(), protect=True),
        replace(lab_context(), account_id="999999999999"),
    ],
    ids=["no context", "read-only", "protected", "another account"],
)
def test_a_refused_generation_is_not_recorded_as_done(context: Context) -> None:
    world = World()
    ran = hsmctl(world, "key", "generate", "AES", "--label", "x", context=context)

    assert ran.code == ExitCode.DENIED
    assert world.journal.written == []
    assert all(len(keys) == 5 for keys in world.tokens.held.values())


def test_breaking_the_glass_is_recorded_with_its_reason() -> None:
    world = World()
    protected = replace(lab_context(), protect=True)
    ran = hsmctl(world, "key", "generate", "AES", "--label", "x", "--break-glass", "outage 4711", context=protected)

    assert ran.code == ExitCode.OK
    assert world.journal.written[0]["break_glass"] == "outage 4711"
