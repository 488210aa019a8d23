"""Tests that holds that cannot be read are errors, never a permission to remove something."""

from pathlib import Path

import pytest

from hsmctl.base.errors import Conflict
from hsmctl.state.io.hold_files import FileHolds


def test_a_missing_folder_has_no_holds(tmp_path: Path) -> None:
    holds = FileHolds(tmp_path / "none")
    assert (holds.all(), holds.of("cluster-a")) == ((), None)


def test_a_folder_that_cannot_be_read_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "holds").write_text("a file where the folder should be")
    with pytest.raises(Conflict, match="cannot be read"):
        FileHolds(tmp_path / "holds").all()
    with pytest.raises(Conflict, match="cannot be read"):
        FileHolds(tmp_path / "holds").of("cluster-a")


def test_a_link_to_a_missing_folder_is_not_an_empty_one(tmp_path: Path) -> None:
    (tmp_path / "holds").symlink_to(tmp_path / "unmounted")
    holds = FileHolds(tmp_path / "holds")
    with pytest.raises(Conflict, match="unmounted"):
        holds.all()
    with pytest.raises(Conflict, match="unmounted"):
        holds.of("cluster-a")
