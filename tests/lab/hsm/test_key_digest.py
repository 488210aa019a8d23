"""Proves that HSMs have the same digest exactly if they hold the same keys, so that a client may ask one of them."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from hsmctl.lab.hsm.key_index import HsmKeyIndex
from hsmctl.lab.hsm.keyring import Keyring
from hsmctl.lab.hsm.softhsm import remove_object

pytestmark = pytest.mark.extended

FILES = {"a.object": b"one", "b.object": b"two"}


def keyring(folder: Path, files: dict[str, bytes], token_key: str = "00ff") -> HsmKeyIndex:
    """An HSM with these files in the token of one user."""
    (folder / "alice").mkdir(parents=True, exist_ok=True)
    for name, content in {"generation": bytes(8), **files}.items():
        (folder / "alice" / name).write_bytes(content)
    return HsmKeyIndex(folder, Keyring(folder, lambda: SimpleNamespace(tokens=["alice"], token_key=token_key)))


def test_the_same_keys_have_the_same_digest(tmp_path: Path) -> None:
    first = keyring(tmp_path / "1", FILES)
    again = keyring(tmp_path / "2", dict(reversed(FILES.items())))
    assert first.digest() == again.digest() == first.digest()
    (tmp_path / "2" / "alice" / "token.object").write_bytes(b"each HSM has its own")
    assert first.digest() == again.digest()


def test_any_difference_is_seen(tmp_path: Path) -> None:
    seen = {
        keyring(tmp_path / str(number), files, token_key).digest()
        for number, (files, token_key) in enumerate(
            [
                (FILES, "00ff"),
                (FILES, "00fe"),
                ({"a.object": b"one"}, "00ff"),
                ({"a.object": b"two", "b.object": b"one"}, "00ff"),
                ({"a.object": b"one", "c.object": b"two"}, "00ff"),
            ]
        )
    }
    assert len(seen) == 5


def test_a_key_that_is_deleted_between_two_pages_is_noticed(tmp_path: Path) -> None:
    held = keyring(tmp_path, FILES)
    before = held.digest()
    assert held.digest(continued=True) == before
    remove_object(tmp_path / "alice", "a.object")
    assert held.digest(continued=True) != before


def test_a_changed_file_is_read_again(tmp_path: Path) -> None:
    held = keyring(tmp_path, FILES)
    before, file = held.digest(), tmp_path / "alice" / "a.object"
    file.write_bytes(b"new")
    os.utime(file, ns=(1, 1))
    assert held.digest() != before
    file.unlink()
    (tmp_path / "alice" / "b.object").unlink()
    assert held.digest() == keyring(tmp_path / "empty", {}).digest()
