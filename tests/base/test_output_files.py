"""An output replaces an earlier one of its kind, and nothing else."""

import os
from dataclasses import replace
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    pkcs12,
)

from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.output_files import (
    NEW_FILE,
    PUBLIC_KEY,
    FileKind,
    check_outputs,
    output_stream,
    protect_inputs,
    write_output,
)

REPORT = FileKind(earlier=rb"report")
ANYTHING = FileKind(earlier=rb"")


def keys() -> list[bytes]:
    """Private and secret keys in every format."""
    pairs = (ec.generate_private_key(ec.SECP256R1()), rsa.generate_private_key(65537, 2048))
    locks = (NoEncryption(), BestAvailableEncryption(b"passphrase"))
    pems = [
        key.private_bytes(Encoding.PEM, form, lock)
        for key in pairs
        for form in (PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL)
        for lock in locks
    ]
    return [
        *pems,
        *(key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, lock) for key in pairs for lock in locks),
        *(key.private_bytes(Encoding.DER, PrivateFormat.TraditionalOpenSSL, locks[0]) for key in pairs),
        *(pkcs12.serialize_key_and_certificates(b"k", pairs[0], None, None, lock) for lock in locks),
        pairs[0].private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, locks[0]),
        b"notes\n" * 20_000 + pems[0],
        pems[0].decode().encode("utf-16"),
        b'{"keys": [{"kty": "oct", "k": "AAECAwQFBgcICQoLDA0ODw"}]}',
    ]


def test_no_key_is_replaced_whatever_the_kind_allows(tmp_path: Path) -> None:
    file = tmp_path / "out"
    for key in keys():
        file.write_bytes(key)
        with pytest.raises(Conflict, match="private or secret key"):
            write_output(file, ANYTHING, b"report")
        assert file.read_bytes() == key


def test_only_an_earlier_output_or_an_empty_file_is_replaced(tmp_path: Path) -> None:
    file = tmp_path / "out"
    file.touch()
    write_output(file, REPORT, b"report 1")
    write_output(file, REPORT, b"report 2")
    assert file.read_bytes() == b"report 2"
    with pytest.raises(Conflict, match="the file exists"):
        write_output(file, NEW_FILE, b"")
    file.write_bytes(bytes(range(32)))
    with pytest.raises(Conflict, match="not an earlier output"):
        write_output(file, REPORT, b"report 3")


def test_an_input_is_found_under_any_name(tmp_path: Path) -> None:
    file = tmp_path / "in"
    file.write_text("report")
    (tmp_path / "soft").symlink_to(file)
    os.link(file, tmp_path / "hard")
    with protect_inputs([file], os.environ):
        for name in ("in", "soft", "hard", f"../{tmp_path.name}/in"):
            with pytest.raises(Conflict, match="an input"):
                check_outputs((tmp_path / name, REPORT))
        check_outputs((file, replace(REPORT, updated=True)))


def test_the_files_beside_an_output_are_checked_before_it_is_written(tmp_path: Path) -> None:
    signed = replace(REPORT, beside={".pem": PUBLIC_KEY})
    with pytest.raises(Conflict, match="two outputs"):
        check_outputs((tmp_path / "out", signed), (tmp_path / "out.pem", REPORT))
    (tmp_path / "out.pem").write_text("mine")
    with pytest.raises(Conflict, match=r"out\.pem"):
        write_output(tmp_path / "out", signed, b"report")
    assert not (tmp_path / "out").exists()


def test_configuration_and_state_are_not_replaced(tmp_path: Path) -> None:
    (tmp_path / "c.toml").write_text('[context.other]\npassword = { file = "pin" }\n')
    (tmp_path / "pin").write_text("report")
    with protect_inputs([], {"HSMCTL_CONFIG": str(tmp_path / "c.toml"), "HSMCTL_STATE_HOME": str(tmp_path)}):
        for name, why in {"c.toml": "configuration", "pin": "names this file", "journal.jsonl": "state"}.items():
            with pytest.raises(Conflict, match=why):
                check_outputs((tmp_path / name, ANYTHING))
        check_outputs((tmp_path / "hsmctl.prom", ANYTHING))


def test_a_file_that_appears_meanwhile_stays(tmp_path: Path) -> None:
    file = tmp_path / "out"
    with pytest.raises(Conflict), output_stream(file, REPORT):
        file.write_text("mine")
    assert [each.read_text() for each in tmp_path.iterdir()] == ["mine"]


def test_a_stream_is_written_and_not_replaced() -> None:
    reader, writer = os.pipe()
    write_output(Path(f"/dev/fd/{writer}"), REPORT, b"report")
    os.close(writer)
    with os.fdopen(reader) as stream:
        assert stream.read() == "report"


def test_a_descriptor_for_reading_is_not_written(tmp_path: Path) -> None:
    (tmp_path / "pin").write_text("mine")
    with (tmp_path / "pin").open() as stream, pytest.raises(Unreachable):
        write_output(Path(f"/dev/fd/{stream.fileno()}"), REPORT, b"report")
    assert (tmp_path / "pin").read_text() == "mine"


def test_a_missing_folder_is_refused_or_created(tmp_path: Path) -> None:
    file = tmp_path / "a" / "out"
    with pytest.raises(Denied, match="folder does not exist"):
        check_outputs((file, REPORT))
    write_output(file, replace(REPORT, makes_folder=True, mode=0o600), b"report")
    assert file.stat().st_mode & 0o777 == 0o600
