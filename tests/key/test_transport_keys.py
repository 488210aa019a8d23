"""Wrapping mechanisms and leftover transport keys."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest
from support.changes.meanwhile import connect
from support.token.token_fake import FakeObjects
from support.world import MemoryJournal, aes, connected, made_keys

from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.secret import Secret
from hsmctl.key.creating.transport_keys import (
    TransportKeys,
    aes_key_wrap,
    mechanism_for_token,
    parse_wrapped_file,
    wrapped_file,
)
from hsmctl.key.creating.unwrap_checks import unpadded_bytes
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Key, KeyKind
from hsmctl.token.rules.mechanism import KeyOutput, Mechanism, MechanismInfo, TokenFacts
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.transport_name import is_software

pytest_plugins = ["support.changes.fixtures"]


def facts(*offered: tuple[str, str]) -> TokenFacts:
    """A token with these mechanisms and uses."""
    mechanisms = tuple(
        MechanismInfo(number=number, name=name, least=None, most=None, uses=tuple(uses.split()))
        for number, (name, uses) in enumerate(offered)
    )
    texts = dict.fromkeys(("label", "serial", "manufacturer", "model", "firmware", "library"), "token")
    return TokenFacts(slot_id=0, mechanisms=mechanisms, **texts)


CLOUDHSM = facts(("AES_GCM", "encrypt wrap"), ("CLOUDHSM_AES_GCM", "wrap"), ("CLOUDHSM_AES_KEY_WRAP_NO_PAD", "wrap"))
STANDARD = facts(("AES_GCM", "encrypt wrap"), ("AES_KEY_WRAP", "wrap"))


@pytest.mark.parametrize(
    ("token", "asked", "called"),
    [
        (CLOUDHSM, "AES_GCM", "CLOUDHSM_AES_GCM"),
        (CLOUDHSM, "AES_KEY_WRAP", "CLOUDHSM_AES_KEY_WRAP_NO_PAD"),
        (STANDARD, "AES_GCM", "AES_GCM"),
        (STANDARD, "AES_KEY_WRAP", "AES_KEY_WRAP"),
        (STANDARD, "RSA_PKCS_OAEP", "RSA_PKCS_OAEP"),
    ],
)
def test_wrapping_uses_the_tokens_mechanism_name(token: TokenFacts, asked: str, called: str) -> None:
    assert mechanism_for_token(token, Mechanism(name=asked)).name == called


def test_gcm_wrapping_is_refused_if_the_token_only_encrypts() -> None:
    with pytest.raises(Conflict, match="AES-GCM"):
        mechanism_for_token(facts(("AES_GCM", "encrypt decrypt")), Mechanism(name="AES_GCM"))


def test_the_gcm_iv_comes_first_in_a_wrapped_key() -> None:
    standard, own, iv = Mechanism(name="AES_GCM"), Mechanism(name="CLOUDHSM_AES_GCM"), bytes(range(12))
    data = wrapped_file(standard, KeyOutput(b"wrapped", iv))
    assert data == iv + b"wrapped"
    assert parse_wrapped_file(standard, data) == (Mechanism(name="AES_GCM", iv=iv), b"wrapped")
    assert parse_wrapped_file(own, data) == (own, data) == (own, wrapped_file(own, KeyOutput(data)))


ALPHA = Replica(name="alpha")


class Vault(FakeObjects):
    """A token with its own serial number."""

    def __init__(self, serial: str) -> None:
        self.keys: list[Key] = []
        super().__init__(self.keys, lambda: [self.keys])
        self._serial = serial
        self.token = cast(Token, SimpleNamespace(objects=self))

    def describe(self) -> TokenFacts:
        return replace(super().describe(), serial=self._serial)


def command(journal: MemoryJournal, locks: Path, user: str = "app") -> TransportKeys:
    return connected(folder=locks, journal=journal).as_user(Login(user, Secret("pin"))).use(TransportKeys)


def left_on(vault: Vault, transport: TransportKeys, replica: Replica = ALPHA) -> None:
    """Stop a run between creating and deleting a transport key."""
    with transport.reserve_name() as name:
        transport.begin(replica, vault.token, name)
        vault.create({"class": 4, "key_type": 0x1F, "label": name.label, "id": name.key_id})


def test_leftover_keys_are_searched_only_on_their_own_token(tmp_path: Path) -> None:
    transport, mine, other = command(MemoryJournal(), tmp_path), Vault("1111"), Vault("2222")
    left_on(mine, transport)
    assert transport.delete_leftovers(ALPHA, other.token) == 0
    assert transport.delete_leftovers(ALPHA, mine.token) == 1
    assert mine.keys == []
    assert transport.delete_leftovers(ALPHA, mine.token) == 0


def test_leftover_keys_are_not_forgotten_by_a_namesake_or_another_user(tmp_path: Path) -> None:
    journal, mine, other = MemoryJournal(), Vault("0000"), Vault("0000")
    member = replace(ALPHA, cluster_id="cluster-a")
    for replica, stranger, user in ((ALPHA, replace(ALPHA, address="module:/b.so"), "app"), (member, member, "ops")):
        left_on(mine, command(journal, tmp_path), replica)
        assert command(journal, tmp_path, user).delete_leftovers(stranger, other.token) == 0
        assert command(journal, tmp_path).delete_leftovers(replica, mine.token) == 1


def test_leftover_keys_of_old_records_are_found_by_token_name(tmp_path: Path) -> None:
    journal, vault = MemoryJournal(), Vault("1111")
    transport = command(journal, tmp_path)
    left_on(vault, transport)
    journal.written = [{**record, "place": "alpha"} for record in journal.written]
    assert transport.delete_leftovers(ALPHA, vault.token) == 1


def test_the_keys_of_a_running_command_are_kept(tmp_path: Path) -> None:
    journal, vault = MemoryJournal(), Vault("1111")
    with command(journal, tmp_path).temporary(ALPHA, vault.token) as name:
        made = vault.create({"class": 4, "key_type": 0x1F, "label": name.label, "id": name.key_id})
        for _ in range(2):
            assert command(journal, tmp_path).delete_leftovers(ALPHA, vault.token) == 0
        assert vault.keys == [made]
    assert (vault.keys, [*(tmp_path / "locks").iterdir()]) == ([], [])


def test_a_vanished_transport_key_is_a_conflict(tmp_path: Path) -> None:
    transport, vault = command(MemoryJournal(), tmp_path), Vault("1111")
    with (
        pytest.raises(Conflict, match="transport key no longer exists"),
        transport.temporary(ALPHA, vault.token) as name,
    ):
        transport.unwrap_aes_key(vault.token, b"sealed", "sha1", name)
    with pytest.raises(Conflict, match="no longer exists"), transport.temporary(ALPHA, vault.token):
        vault.destroy(aes("vanished"))


@pytest.mark.parametrize(
    ("manufacturer", "model", "library", "software"),
    [
        ("SoftHSM project", "SoftHSM v2", "SoftHSM", True),
        ("IBM", "Soft", "IBM", True),
        ("Mozilla Foundation", "NSS 3", "Mozilla Foundation", True),
        ("Marvell", "NITROX", "Amazon", False),
        ("IBM", "EP11", "IBM", False),
        ("Microsoft", "Managed", "Microsoft", False),
    ],
)
def test_software_tokens_are_recognized_by_their_description(
    manufacturer: str, model: str, library: str, *, software: bool
) -> None:
    token = replace(facts(), manufacturer=manufacturer, model=model, library=library)
    assert is_software(token) is software


@pytest.mark.parametrize(("kind", "length"), [(KeyKind.AES, 32), (KeyKind.RSA, None)])
def test_only_a_secret_key_is_as_long_as_its_unpadded_wrapping(kind, length):
    assert unpadded_bytes(Mechanism(name="AES_KEY_WRAP"), kind, bytes(40)) == length


@pytest.mark.extended
def test_a_token_without_padded_key_wrap_wraps_nothing():
    with pytest.raises(Conflict, match="RFC 5649"):
        aes_key_wrap(SimpleNamespace(label="old", offers=lambda _: False))


@pytest.mark.extended
def test_a_transport_key_that_has_vanished_is_not_used(scene_world):
    token = SimpleNamespace(generate=made_keys, objects=SimpleNamespace(values=lambda _: {}))
    with pytest.raises(HsmctlError, match="the transport key"):
        connect(scene_world).use(TransportKeys).create_key_pair(token, SimpleNamespace(label=b"transport", key_id=b"1"))
