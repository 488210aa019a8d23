"""Tests that errors of state files are explained, whatever the file is."""

import os
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.full_disk import full_disk
from support.world import CLUSTER, NOW, FakeClock

from hsmctl.app.commands.doctor import _check_configuration
from hsmctl.base.errors import Denied, HsmctlError, Unreachable, file_errors
from hsmctl.base.secret import Secret
from hsmctl.base.settings import Context
from hsmctl.base.settings.check import _check_file
from hsmctl.base.settings.loader import load_lab_context
from hsmctl.change.storage import Hold
from hsmctl.password.io.storage import PasswordFile
from hsmctl.posture.commands.snapshot import _stored_baseline
from hsmctl.state.io.history_file import SqliteHistory
from hsmctl.state.io.hold_files import FileHolds
from hsmctl.state.io.initialization_files import InitializationStore
from hsmctl.state.io.journal_file import FileJournal
from hsmctl.state.rules.initialization import Initialization
from hsmctl.token.io.pin_breaker import FileBreaker

HOLD = Hold(cluster_id=CLUSTER, reason="x", set_at=NOW, set_by="ops")


def session_with_state(folder: Path) -> SimpleNamespace:
    return SimpleNamespace(connection=SimpleNamespace(settings=SimpleNamespace(state_folder=folder, context=Context())))


@pytest.mark.parametrize(
    "use",
    [
        lambda path: list(FileJournal(path / "journal", FakeClock()).records()),
        lambda path: FileJournal(path / "journal", FakeClock()).append("a", {}),
        lambda path: FileHolds(path).put(HOLD),
        lambda path: InitializationStore(path, FakeClock()).load(CLUSTER),
        lambda path: InitializationStore(path, FakeClock()).save(Initialization(cluster_id=CLUSTER)),
        lambda path: InitializationStore(path, FakeClock()).document(CLUSTER, "csr.pem"),
        lambda path: InitializationStore(path, FakeClock()).note(CLUSTER, "x"),
    ],
    ids=["journal read", "journal written", "hold", "load", "save", "document", "note"],
)
def test_a_file_in_the_place_of_a_folder_is_explained(use: Callable[[Path], object], tmp_path: Path) -> None:
    (tmp_path / "file").write_text("no folder")
    with pytest.raises(HsmctlError, match="cannot be"):
        use(tmp_path / "file")


@pytest.mark.parametrize(
    "read",
    [
        lambda path: PasswordFile(path / "admin").read(),
        lambda path: PasswordFile(path / "admin").check_replaceable(),
        lambda path: FileBreaker(path, FakeClock()).refused_logins(),
        lambda path: FileJournal(path / "journal", FakeClock()).size(),
        lambda path: SqliteHistory(path / "history").problem_rows(CLUSTER),
        lambda path: _check_configuration(path / "config.toml"),
        lambda path: load_lab_context(SimpleNamespace(lab_home=path)),
        lambda path: _stored_baseline(session_with_state(path)),
    ],
    ids=["password", "replacement", "refused logins", "journal", "problems", "doctor", "lab", "baseline"],
)
def test_a_file_that_cannot_be_reached_is_not_taken_for_missing(read: Callable[[Path], object], tmp_path: Path) -> None:
    folder = tmp_path / "loop"
    folder.symlink_to(folder)  # unlike a missing permission, this stops root too
    with pytest.raises(Unreachable, match="symbolic links"):
        read(folder)


def test_the_check_of_the_settings_tells_a_file_that_cannot_be_reached_from_a_missing_one(tmp_path: Path) -> None:
    folder = tmp_path / "loop"
    folder.symlink_to(folder)
    (unreachable,) = _check_file("customer_ca", folder / "ca.crt")
    assert "cannot be read: Too many levels of symbolic links" in str(unreachable)
    for path in (tmp_path / "ca.crt", tmp_path):
        (missing,) = _check_file("customer_ca", path)
        assert "there is no file" in str(missing)


def test_missing_permission_is_denied_and_a_full_disk_is_not() -> None:
    with pytest.raises(Denied, match="cannot be read: Permission denied"), file_errors(Path("/x"), "read"):
        raise PermissionError(13, os.strerror(13))
    with pytest.raises(Unreachable, match="cannot be written: No space left"), file_errors(Path("/x"), "written"):
        raise OSError(28, os.strerror(28))


def test_a_password_that_does_not_fit_on_the_disk_leaves_no_part_behind(tmp_path: Path) -> None:
    with full_disk(16), pytest.raises(Unreachable, match="cannot be written"):
        PasswordFile(tmp_path / "admin").put(Secret("a password of more than 16 bytes"))
    assert list(tmp_path.iterdir()) == []


def test_the_journal_goes_on_after_a_full_disk(tmp_path: Path) -> None:
    journal = FileJournal(tmp_path / "journal", FakeClock())
    with full_disk(16), pytest.raises(Unreachable, match="cannot be written"):
        journal.append("lost", {})
    journal.append("kept", {})
    assert [record["kind"] for record in journal.records()] == ["recovered", "kept"]
    assert (journal.damaged(), journal.broken()) == ((), ())
