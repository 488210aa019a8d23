"""Tests that secrets are never shown, and reads them from each source."""

import copy
import os
import pickle
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

import keyring
import pytest
from keyring.backend import KeyringBackend

from hsmctl.base.errors import Denied, HsmctlError, Unreachable, UsageError
from hsmctl.base.private_files import write_private
from hsmctl.base.secret import Secret, SecretCache, Source, SourceKind, parse_source, read_secret, redact
from hsmctl.cluster.rules.initialization import CaChoice, CaKind
from hsmctl.initialization.io.ca_choice import make_passphrase_reader

VALUE = "correct horse"


def never() -> Secret:
    raise AssertionError("asked")


def read(kind: SourceKind, *where: str, seconds: float = 30.0) -> str:
    return read_secret(Source(kind, where), never, seconds=seconds).reveal()


def test_a_secret_is_never_printed_or_pickled() -> None:
    secret = Secret(VALUE)
    shown = [repr(secret), str(secret), f"{secret}", f"{secret:>40}", "%s" % secret, repr([secret])]  # noqa: UP031
    assert not [text for text in shown if VALUE in text]
    for copier in (pickle.dumps, copy.copy, copy.deepcopy):
        with pytest.raises(TypeError):
            copier(secret)
    with pytest.raises(TypeError):
        vars(secret)


def test_secrets_are_compared_by_value() -> None:
    assert Secret("a") == Secret("a")
    assert Secret("a") != Secret("b")
    assert Secret("a") != "a"
    assert Secret("a").fingerprint(b"k") == Secret("a").fingerprint(b"k") != Secret("a").fingerprint(b"l")


def test_redact_removes_known_secrets() -> None:
    value = "battery staple"
    one, two = Secret(value), Secret(value)
    assert redact(f"pin {value}!") == "pin •••!"
    del one
    assert redact(value) == "•••"
    del two
    assert redact(value) == value


def test_a_prompt_is_answered_by_the_front_end() -> None:
    assert read_secret(Source(SourceKind.PROMPT), lambda: Secret("typed")).reveal() == "typed"


@pytest.mark.parametrize(
    ("content", "secret"),
    [
        ("pin", "pin"),
        ("pin\n", "pin"),
        ("p n\r\n", "p n"),
        ("pin\n\n", "pin"),
        ("\ufeffpin\r\n", "pin"),
        ("pän", "pän"),
    ],
)
def test_a_private_file_is_read_without_its_last_newline(tmp_path: Path, content: str, secret: str) -> None:
    write_private(tmp_path / "pin", content.encode())
    assert read(SourceKind.FILE, str(tmp_path / "pin")) == secret


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ("pin \n", "ends with whitespace"),
        ("\u00a0pin", "ends with whitespace"),
        ("pin\n# prod\n", "2 lines"),
        ("“pin”", "left double quotation mark"),
        ("pi\u200bn", "zero width space"),
        ("pi\x07n", "control character"),
        ("１２３４", "fullwidth digit one"),
        ('"pin"', "in quotes"),
    ],
)
def test_a_file_that_looks_like_a_mistake_is_refused_before_a_login(tmp_path: Path, content: str, cause: str) -> None:
    path = tmp_path / "pin"
    write_private(path, content.encode())
    with pytest.raises(UsageError, match=cause) as caught:
        read(SourceKind.FILE, str(path))
    assert content not in str(caught.value)
    assert read(SourceKind.COMMAND, "cat", str(path)) == content.partition("\n")[0]


def test_a_file_in_utf_16_is_refused(tmp_path: Path) -> None:
    write_private(tmp_path / "pin", "\ufeffpin\r\n".encode("utf-16-le"))
    with pytest.raises(UsageError, match="zero bytes"):
        read(SourceKind.FILE, str(tmp_path / "pin"))


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o620, 0o601])
def test_a_file_that_others_can_read_or_write_is_refused_with_a_fix(tmp_path: Path, mode: int) -> None:
    path = tmp_path / "pin"
    path.write_text(VALUE)
    path.chmod(mode)
    with pytest.raises(Denied) as caught:
        read(SourceKind.FILE, str(path))
    assert caught.value.hint == f"chmod 600 {path}"


def test_the_fix_is_a_command_for_exactly_this_file(tmp_path: Path) -> None:
    path = tmp_path / "my pin; rm $HOME"
    path.write_text(VALUE)
    path.chmod(0o644)
    with pytest.raises(Denied) as caught:
        read(SourceKind.FILE, str(path))
    assert shlex.split(caught.value.hint) == ["chmod", "600", str(path)]


@pytest.mark.parametrize("raw", [b"", b"\n", b"\xfc\xdf"])
def test_an_empty_or_binary_file_is_refused(tmp_path: Path, raw: bytes) -> None:
    write_private(tmp_path / "pin", raw)
    with pytest.raises(UsageError):
        read(SourceKind.FILE, str(tmp_path / "pin"))


def test_a_missing_file_or_a_folder_is_named(tmp_path: Path) -> None:
    for path in (tmp_path / "none", tmp_path):
        tmp_path.chmod(0o700)
        with pytest.raises(UsageError, match=str(path)):
            read(SourceKind.FILE, str(path))


def test_a_descriptor_is_read_to_its_end() -> None:
    reader, writer = os.pipe()
    os.write(writer, b"pin\n")
    os.close(writer)
    assert read(SourceKind.FD, str(reader)) == "pin"
    os.close(reader)
    with pytest.raises(UsageError):
        read(SourceKind.FD, str(reader))


def test_a_command_gives_its_first_line() -> None:
    assert read(SourceKind.COMMAND, sys.executable, "-c", "print('pin'); print('more')") == "pin"


def test_a_command_runs_without_a_shell() -> None:
    assert (
        read(SourceKind.COMMAND, sys.executable, "-c", "import sys; print(sys.argv[1])", "$HOME;`id`") == "$HOME;`id`"
    )


@pytest.mark.parametrize(
    ("words", "seconds", "error"),
    [
        (["-c", f"import sys; print('{VALUE}'); sys.exit(f'no {VALUE}')"], 30.0, Denied),
        (["-c", "print()"], 30.0, UsageError),
        (["-c", "import sys; sys.stdin.read(); import time; time.sleep(60)"], 0.2, Unreachable),
    ],
    ids=["fails", "says nothing", "hangs"],
)
def test_a_failed_command_is_reported_without_its_output(
    words: list[str], seconds: float, error: type[HsmctlError]
) -> None:
    with pytest.raises(error) as caught:
        read(SourceKind.COMMAND, sys.executable, *words, seconds=seconds)
    assert VALUE not in str(caught.value) + caught.value.hint


def test_a_missing_program_is_named() -> None:
    with pytest.raises(UsageError, match="/no/such"):
        read(SourceKind.COMMAND, "/no/such")


class Backend(KeyringBackend):
    """A keyring that holds one password."""

    priority = 1.0

    def get_password(self, service: str, username: str) -> str | None:
        return VALUE if (service, username) == ("hsmctl", "ops") else None

    def set_password(self, service: str, username: str, password: str) -> None:
        raise NotImplementedError


class Encrypted(Backend):
    """The same, but it counts as an encrypted keyring because of its module name."""


Encrypted.__module__ = "keyring.backends.SecretService"


@pytest.fixture
def chosen() -> Iterator[None]:
    """Restores the keyring after the test."""
    before = keyring.get_keyring()
    yield
    keyring.set_keyring(before)


@pytest.mark.usefixtures("chosen")
def test_only_encrypted_keyrings_are_used() -> None:
    keyring.set_keyring(Encrypted())  # type: ignore[no-untyped-call]
    assert read(SourceKind.KEYRING, "hsmctl", "ops") == VALUE
    with pytest.raises(UsageError, match="no password for hsmctl nobody"):
        read(SourceKind.KEYRING, "hsmctl", "nobody")
    keyring.set_keyring(Backend())  # type: ignore[no-untyped-call]
    with pytest.raises(Denied, match="does not encrypt"):
        read(SourceKind.KEYRING, "hsmctl", "ops")


@pytest.mark.parametrize(
    ("raw", "source"),
    [
        ({"prompt": True}, Source(SourceKind.PROMPT)),
        ({"file": "pin"}, Source(SourceKind.FILE, ("/etc/hsmctl/pin",))),
        ({"file": "/run/pin"}, Source(SourceKind.FILE, ("/run/pin",))),
        ({"fd": 3}, Source(SourceKind.FD, ("3",))),
        ({"keyring": ["hsmctl", "ops"]}, Source(SourceKind.KEYRING, ("hsmctl", "ops"))),
        ({"command": ["pass", "x"]}, Source(SourceKind.COMMAND, ("pass", "x"))),
    ],
)
def test_the_five_forms_of_a_source(raw: object, source: Source) -> None:
    assert parse_source(raw, "password", Path("/etc/hsmctl")) == source


@pytest.mark.parametrize(
    "raw",
    [
        VALUE,
        {"value": VALUE},
        {"prompt": False},
        {"prompt": True, "file": VALUE},
        {"file": ""},
        {"fd": True},
        {"fd": -1},
        {"keyring": [VALUE]},
        {"command": []},
        {"command": VALUE},
        {"command": ["x", 1]},
    ],
)
def test_any_other_source_is_refused_without_repeating_it(raw: object) -> None:
    with pytest.raises(UsageError) as caught:
        parse_source(raw, "context.p.password", Path("/etc"))
    assert VALUE not in str(caught.value) + caught.value.hint


def test_an_entered_secret_is_kept_until_it_is_forgotten() -> None:
    asked: list[str] = []
    answers, prompt = SecretCache(), Source(SourceKind.PROMPT)

    def ask(what: str) -> Secret:
        asked.append(what)
        return Secret(f"answer {len(asked)}")

    first = answers.get_or_read(prompt, "password of ann", ask)
    assert answers.get_or_read(prompt, "password of ann", ask) == first
    assert answers.get_or_read(prompt, "password of bob", ask) != first
    answers.forget()
    assert answers.get_or_read(prompt, "password of ann", ask) == Secret("answer 3")
    assert "answer" not in repr(answers)


def test_the_passphrase_of_a_new_key_is_typed_twice(tmp_path: Path) -> None:
    typed = ["right", "rigth", "right", "right", "right"]
    read = make_passphrase_reader(lambda _: Secret(typed.pop(0)))
    new = CaChoice(ca=CaKind.NEW, key=str(tmp_path / "ca.key"))
    with pytest.raises(UsageError, match="the two entries do not match"):
        read(new)
    assert read(new) == Secret("right")
    (tmp_path / "ca.key").touch()
    assert read(new) == Secret("right")
    assert typed == []
