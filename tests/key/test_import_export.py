"""Errors of tokens that do not support a key type or need more attributes."""

from collections.abc import Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import cast

import pytest
from support.token.token_fake import FakeObjects, FakeUses
from support.world import aes, connected

from hsmctl.base.errors import DeviceError
from hsmctl.base.secret import Secret
from hsmctl.key.creating.importing import KeyImportExport
from hsmctl.key.creating.wrap_unwrap import KeyWrapping
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.key.rules.wrap_options import WrapOptions
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Key, KeyKind
from hsmctl.token.rules.key_data import Template
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.replica import Replica

HERE = (Replica(name="vault", address="module:/lib/p11.so"),)
WANTED = ImportOptions(label=b"new", key_id=b"\x01")


class RefusingObjects(FakeObjects):
    """Refuses to create objects."""

    def create(self, template: Template) -> Key:
        raise DeviceError("the token refused", ckr="CKR_ATTRIBUTE_VALUE_INVALID")


class RefusingUses(FakeUses):
    """Refuses to unwrap, with the given return value."""

    ckr = ""

    def unwrap(self, by: Key, data: bytes, mechanism: Mechanism, template: Template) -> Key:
        raise DeviceError("the token refused", ckr=self.ckr)


class OneToken:
    """The interface `Tokens` for a token that refuses."""

    def __init__(self, ckr: str) -> None:
        keys = [aes("kek")]
        objects = RefusingObjects(keys, lambda: [keys])
        self.uses = RefusingUses(objects)
        self.uses.ckr = ckr
        self.token = SimpleNamespace(objects=objects, uses=self.uses, stores_certificates=True)

    @contextmanager
    def open(self, replica: Replica, login: Login, deadline: float) -> Iterator[Token]:
        yield cast(Token, self.token)


def move() -> KeyImportExport:
    return connected(tokens=OneToken("")).use(KeyImportExport)


@pytest.mark.parametrize("kind", ["x25519", "ed25519"])
def test_an_unsupported_key_type_is_named_in_the_error(kind: str) -> None:
    imported = KeyFormats().parse(bytes(32), kind, lambda: Secret(""))
    with pytest.raises(DeviceError, match=f"vault does not accept {kind} keys: it has no EC_") as refused:
        move().import_object(HERE, imported, WANTED, seconds=1)
    assert refused.value.ckr == "CKR_ATTRIBUTE_VALUE_INVALID"


@pytest.mark.parametrize(
    ("ckr", "says"),
    [("CKR_TEMPLATE_INCOMPLETE", "vault cannot unwrap ec keys: .*CKA_NSS_DB"), ("CKR_DEVICE_ERROR", "refused")],
)
def test_missing_vendor_attributes_are_explained(ckr: str, says: str) -> None:
    with pytest.raises(DeviceError, match=says) as refused:
        connected(tokens=OneToken(ckr)).use(KeyWrapping).unwrap(
            HERE,
            b"wrapped",
            KeyName.parse("kek"),
            WrapOptions(),
            KeyKind.EC,
            WANTED,
            seconds=1,
        )
    assert refused.value.ckr == ckr
