"""The interface `Tokens`, with an agent in a child process and behind TLS, also with faults."""

import logging
import os
import socket
import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from support.net.tls_files import Authority
from support.suite.reapers import join_reapers
from support.token.other_tokens import nss
from support.token.softhsm_token import PASSWORD, USER, make_token
from support.token.token_world import (
    LOGIN,
    NOW,
    PATIENCE,
    FixedClock,
    ModuleWorld,
    NodeWorld,
    OtherWorld,
    World,
    module_replica,
)

from hsmctl.agent.frame import PROTOCOL
from hsmctl.base.errors import Denied, DeviceError, Unreachable, UsageError
from hsmctl.base.secret import Secret
from hsmctl.token.io.agent_tokens import Token, Tokens
from hsmctl.token.login import Login
from hsmctl.token.rules.key import KeyKind, KeySpec, MaterialKind, ObjectClass, ProofKind
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.replica import Inventory, Replica

SOON = 0.3
START = 2.5
"""Seconds that an agent has to start on a busy machine; one that is ended earlier gives no warning."""
RUN_AGENT = "runpy.run_module('hsmctl.agent', run_name='__main__')"
NONCE = bytes(range(32))
AES = KeySpec(kind=KeyKind.AES, size="256", label=b"\xff\nodd", key_id=b"")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder with a token."""
    monkeypatch.setenv("SOFTHSM2_CONF", str(make_token(tmp_path / "softhsm")))
    monkeypatch.setenv("PEER_LOGINS", str(tmp_path / "logins"))
    return tmp_path


def fill_and_list(token: Token) -> None:
    for _ in range(4):
        token.generate(AES)
    token.inventory()


def kinds(inventory: Inventory) -> dict[ObjectClass, ProofKind]:
    return {key.identity.object_class: key.proof.kind for key in inventory.keys if key.proof}


class KeysContract:
    """Tests for every library."""

    user = USER

    def test_new_keys_are_listed(self, world: World) -> None:
        with world.open() as token:
            (secret,) = token.generate(AES)
            pair = token.generate(KeySpec(kind=KeyKind.EC, size="P-384", label=b"jwt", key_id=b"\x01"))
            inventory = token.inventory()

        assert secret.identity.label == b"\xff\nodd"
        assert (secret.algorithm, {key.algorithm for key in pair}) == ("AES-256", {"EC P-384"})
        assert [key.identity.object_class for key in pair] == [ObjectClass.PUBLIC, ObjectClass.PRIVATE]
        assert pair[0].material
        assert pair[0].material.kind is MaterialKind.PUBLIC
        assert pair[1].material is None
        assert set(inventory.keys) == {secret, *pair}
        assert (inventory.taken_at, inventory.user, inventory.total) == (NOW, self.user, None)

    def test_keys_are_proved_only_with_permission(self, world: World) -> None:
        with world.open() as token:
            (secret,) = token.generate(AES)
            token.generate(KeySpec(kind=KeyKind.EC, size="P-256", label=b"jwt", key_id=b"\x01"))
            everything = token.prove(NONCE)
            only = token.prove(NONCE, {secret.identity}, per_second=1000.0)
            untouched = token.prove(NONCE, only=())
            listed = token.inventory()

        assert kinds(everything) == {
            ObjectClass.SECRET: ProofKind.DIGEST,
            ObjectClass.PUBLIC: ProofKind.PUBLIC,
            ObjectClass.PRIVATE: ProofKind.SIGNATURE,
        }
        assert kinds(only) == {**kinds(everything), ObjectClass.PRIVATE: ProofKind.NONE}
        assert kinds(untouched) == {**kinds(only), ObjectClass.SECRET: ProofKind.NONE}
        assert [replace(key, proof=None) for key in everything.keys] == list(listed.keys)

    def test_an_invalid_nonce_is_refused(self, world: World) -> None:
        with world.open() as token, pytest.raises(DeviceError, match="a nonce of 3 bytes"):
            token.prove(b"abc")

    def test_an_empty_token_has_no_keys(self, world: World) -> None:
        with world.open() as token:
            assert token.inventory().keys == ()


class TokensContract(KeysContract):
    """Tests for every kind of connection to the agent."""

    def test_a_wrong_pin_is_tried_once(self, world: World) -> None:
        wrong = Login(USER, Secret("wrong"))
        with pytest.raises(Denied, match="CKR_PIN_INCORRECT"), world.open("honest", wrong):
            pass

        assert world.logins() == 1

    def test_an_error_keeps_its_ckr_name_and_the_conversation_continues(self, world: World) -> None:
        bad = KeySpec(kind=KeyKind.AES, size="100", label=b"bad", key_id=b"")
        with world.open() as token:
            with pytest.raises(DeviceError) as caught:
                token.generate(bad)
            assert token.inventory().keys == ()

        assert caught.value.ckr == "CKR_ATTRIBUTE_VALUE_INVALID"

    def test_a_silent_agent_ends_at_the_deadline(self, world: World) -> None:
        with pytest.raises(Unreachable, match="in time"), world.open("mute", seconds=SOON):
            pass

    def test_a_hanging_listing_ends_at_the_deadline(self, world: World) -> None:
        with pytest.raises(Unreachable, match="in time"), world.open("hangs", seconds=4 * SOON) as token:
            fill_and_list(token)

    def test_a_listing_of_an_agent_that_dies_is_an_error(self, world: World) -> None:
        with world.open("dies") as token:
            with pytest.raises(Unreachable, match=r"ended|closed"):
                fill_and_list(token)
            with pytest.raises(Unreachable):
                token.inventory()

    def test_an_invalid_key_in_a_listing_is_an_error(self, world: World) -> None:
        with world.open("nonsense") as token, pytest.raises(Unreachable, match="an invalid key"):
            fill_and_list(token)

    @pytest.mark.parametrize(
        ("mode", "why"),
        [
            ("other version", f"this side has protocol {PROTOCOL} of hsmctl 0.0.0"),
            ("other protocol", f"it uses protocol {PROTOCOL + 1}"),
        ],
    )
    def test_an_agent_of_another_version_gets_no_password(self, world: World, mode: str, why: str) -> None:
        with pytest.raises(Unreachable, match=why), world.open(mode):
            pass

        assert not Path(os.environ["PEER_LOGINS"]).exists()

    def test_errors_of_the_caller_are_not_converted(self, world: World) -> None:
        with pytest.raises(TimeoutError, match="mine"), world.open():
            raise TimeoutError("mine")


class TestModule(TokensContract):
    """An agent in a child process."""

    @pytest.fixture
    def world(self, folder: Path) -> World:
        return ModuleWorld(folder)

    def test_an_agent_ends_without_a_warning(self, world: World, caplog: pytest.LogCaptureFixture) -> None:
        with world.open() as token:
            token.inventory()
        join_reapers()

        assert caplog.records == []

    def test_a_hanging_agent_is_killed_with_a_warning(self, world: World, caplog: pytest.LogCaptureFixture) -> None:
        with pytest.raises(Unreachable), world.open("mute", seconds=START):
            pass
        join_reapers()

        assert [(record.levelno, "was killed" in record.message) for record in caplog.records] == [
            (logging.WARNING, True)
        ]

    def test_only_one_process_logs_in_to_a_softhsm_folder(self, world: World) -> None:
        with (
            world.open(),
            pytest.raises(Unreachable, match="waiting for another process"),
            world.open(seconds=10 * SOON),
        ):
            pass
        with world.open() as token:
            assert token.inventory().keys == ()

    def test_each_softhsm_folder_has_its_own_lock(self, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
        with world.open():
            monkeypatch.setenv("SOFTHSM2_CONF", str(make_token(world.folder / "second")))
            with world.open() as token:
                assert token.inventory().keys == ()

    def test_a_module_that_cannot_be_loaded_is_named_in_the_error(self, folder: Path) -> None:
        tokens = Tokens(FixedClock(), folder / "locks")
        replica = Replica(name="hsm-1", address="module:/nowhere/p11.so")
        with (
            pytest.raises(Unreachable, match=r"cannot load /nowhere/p11\.so"),
            tokens.open(replica, LOGIN, time.monotonic() + PATIENCE),
        ):
            pass

    def test_the_error_output_of_a_library_is_shown_without_the_pin(self, folder: Path) -> None:
        said = f"ERROR: not registered\nPIN {PASSWORD}\n{PASSWORD.encode().hex(' ')}\n"
        command = (sys.executable, "-c", f"import os; os.write(2, {said.encode()}); import runpy; {RUN_AGENT}")
        tokens = Tokens(FixedClock(), folder / "locks", command=command)
        replica = Replica(name="hsm-1", address="module:/nowhere/p11.so")
        with pytest.raises(Unreachable) as caught, tokens.open(replica, LOGIN, time.monotonic() + PATIENCE):
            pass

        assert caught.value.why.endswith("its library says: ERROR: not registered; PIN •••; …")
        assert "config check" in caught.value.hint

    def test_a_missing_token_is_named_in_the_error(self, folder: Path) -> None:
        tokens = Tokens(FixedClock(), folder / "locks")
        with (
            pytest.raises(DeviceError, match="no initialized tokens match label a b"),
            tokens.open(module_replica("token=a%20b"), LOGIN, time.monotonic() + PATIENCE),
        ):
            pass

    def test_a_pin_can_be_used_without_a_user(self, folder: Path) -> None:
        tokens = Tokens(FixedClock(), folder / "locks")
        plain = Login("", Secret(f"{USER}:{PASSWORD}"))
        with tokens.open(module_replica(), plain, time.monotonic() + PATIENCE) as token:
            assert token.inventory().user == ""

    @pytest.mark.parametrize(
        "address", ["", "ssh:host", "tls:host", "tls:host:port", "module:/x?pin=1", "module:/x?slot=a"]
    )
    def test_an_invalid_address_is_a_usage_error(self, folder: Path, address: str) -> None:
        tokens = Tokens(FixedClock(), folder)
        with (
            pytest.raises(UsageError),
            tokens.open(Replica(name="hsm-1", address=address), LOGIN, time.monotonic() + PATIENCE),
        ):
            pass


class TestNss(KeysContract):
    """NSS in a child process."""

    user = ""

    @pytest.fixture
    def world(self, folder: Path) -> Iterator[World]:
        with nss(folder / "nss") as entry:
            yield OtherWorld(folder, entry)

    def test_missing_parameters_are_named_in_the_error(self, world: OtherWorld) -> None:
        world.entry = replace(world.entry, init_parameters="")
        with pytest.raises(Unreachable, match="probably needs init_parameters"), world.open():
            pass

    def test_only_what_it_lacks_fails_in_the_probe(self, world: World) -> None:
        with world.open() as token:
            facts, tried = token.objects.describe(), token.objects.probe()

        failed = {each.mechanism for each in tried if each.ended != "ok" and facts.offers(each.mechanism)}
        assert failed <= {"EC_KEY_PAIR_GEN"}, "only for curves that NSS does not have"

    def test_an_unwrapped_ec_key_is_the_same_key(self, world: World) -> None:
        how, ecdsa = Mechanism(name="AES_KEY_WRAP_KWP"), Mechanism(name="ECDSA")
        with world.open() as token:
            (kek,) = token.generate(AES)
            spec = KeySpec(kind=KeyKind.EC, size="P-256", label=b"ec", key_id=b"\1", extractable=True)
            public, key = token.generate(spec)
            point = token.objects.values(public)["ec_point"][-65:]
            for label in (b"copy", b"copy of the copy"):
                template = {"class": 3, "key_type": 3, "label": label, "id": label, "sign": True, "extractable": True}
                key = token.uses.unwrap(kek, token.uses.wrap(kek, key, how).data, how, {**template, "nss_db": point})
            assert token.uses.verify(public, ecdsa, NONCE, token.uses.use("sign", key, ecdsa, NONCE).data)


class TestNode(TokensContract):
    """An agent behind two TLS layers."""

    @pytest.fixture
    def world(self, folder: Path) -> Iterator[NodeWorld]:
        world = NodeWorld(folder)
        yield world
        world.end()

    def test_an_hsm_certificate_of_another_ca_is_refused(self, world: NodeWorld) -> None:
        (world.folder / "else").mkdir()
        world.authority = Authority(world.folder / "else", "customer-ca")
        with pytest.raises(Unreachable, match="could not verify the identity"), world.open("honest"):
            pass

        assert not Path(os.environ["PEER_LOGINS"]).exists()

    @pytest.mark.parametrize(
        ("mode", "why"),
        [
            ("another question", "a different request"),
            ("wordless", "a different request"),
            ("too large", "are allowed"),
            ("replaced", "hsm-other responded instead"),
        ],
    )
    def test_another_hsm_gets_no_password(self, world: NodeWorld, mode: str, why: str) -> None:
        with pytest.raises(Unreachable, match=why), world.open(mode):
            pass

        assert not Path(os.environ["PEER_LOGINS"]).exists()

    def test_without_a_ca_certificate_no_hsm_is_trusted(self, folder: Path) -> None:
        for authority in (None, folder / "missing.pem"):
            tokens = Tokens(FixedClock(), folder, authority)
            with (
                pytest.raises(UsageError, match="no CA certificate of the cluster"),
                tokens.open(Replica(name="hsm-1", address="tls:127.0.0.1:1"), LOGIN, time.monotonic() + PATIENCE),
            ):
                pass

    def test_a_closed_port_is_unreachable(self, world: NodeWorld) -> None:
        tokens = Tokens(FixedClock(), world.folder, world.authority.path)
        with socket.socket() as closed_port:
            closed_port.bind(("127.0.0.1", 0))
            replica = Replica(name="hsm-1", address=f"tls:127.0.0.1:{closed_port.getsockname()[1]}")
            with pytest.raises(Unreachable, match="refused"), tokens.open(replica, LOGIN, time.monotonic() + PATIENCE):
                pass
