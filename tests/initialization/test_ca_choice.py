"""A CA in files is refused before its key is used: without encryption, in a protected context, or with wrong files."""

from dataclasses import replace
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.initialization.initialization_world import CUSTOMER
from support.world import World, aws_context

from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.base.secret import Secret
from hsmctl.cluster.rules.initialization import CaChoice, CaKind
from hsmctl.initialization.io.ca_choice import NamedAuthorities, make_passphrase_reader

IN_FILES = CaChoice(ca=CaKind.FILE, key="ca.key", certificate="ca.crt")
NEW = replace(IN_FILES, ca=CaKind.NEW, name="Example")
PLAIN_KEY = CUSTOMER.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


@pytest.fixture(autouse=True)
def _own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def ask_nothing(*_):
    pytest.fail("it went on")


def authorities(*, protect=False):
    return World().hsmctl(replace(aws_context(), protect=protect), ask=ask_nothing).use(NamedAuthorities)


@pytest.mark.parametrize(
    "use", [make_passphrase_reader(ask_nothing), lambda choice: authorities().open(choice)], ids=["ask", "open"]
)
@pytest.mark.parametrize(
    ("content", "error", "why"),
    [(CUSTOMER.pem, Denied, "holds no private key"), (PLAIN_KEY, Conflict, "is not encrypted")],
    ids=["a certificate", "a plain key"],
)
def test_only_an_encrypted_key_is_taken(use, content, error, why):
    Path("ca.key").write_text(content)
    with pytest.raises(error, match=why):
        use(IN_FILES)


def test_the_passphrase_of_a_new_key_must_be_typed_alike_twice():
    typed = iter([Secret("correct horse"), Secret("correct house")])
    with pytest.raises(UsageError, match="do not match"):
        make_passphrase_reader(lambda _: next(typed))(NEW)


def test_a_protected_context_creates_no_software_ca():
    with pytest.raises(Denied, match="a software CA"):
        authorities(protect=True).create(NEW, None, ask_nothing)


def test_a_protected_context_does_not_find_a_software_ca_usable():
    with pytest.raises(Denied, match="a software CA"):
        authorities(protect=True).check_usable(NEW)


def test_an_existing_key_file_is_refused_before_a_new_ca_is_made():
    Path("ca.key").write_text(PLAIN_KEY)
    with pytest.raises(UsageError, match=r"ca\.key"):
        authorities().create(NEW, None, ask_nothing)


def test_no_ca_is_opened_without_a_choice():
    with pytest.raises(UsageError, match="no CA given"):
        authorities().open(CaChoice())


def test_an_empty_file_is_no_certificate():
    Path("ca.crt").touch()
    with pytest.raises(Conflict, match="holds no certificate"):
        authorities().open(IN_FILES).certificate()
