"""Proves that backups share only equal files, and none with the HSM."""

import pytest

from hsmctl.lab.hsm.softhsm import make_token
from hsmctl.lab.hsm.token_copy import copy_tokens

pytestmark = pytest.mark.extended


def test_a_second_backup_links_what_has_not_changed(tmp_path):
    live, first, second = (tmp_path / name / "alice" for name in ("live", "first", "second"))
    live.parent.mkdir()
    make_token(live, b"token")
    for name in ("same", "changed"):
        (live / f"{name}.object").write_text("old")
    copy_tokens(live.parent, first.parent)
    for name in ("changed", "added"):
        (live / f"{name}.object").write_text("new")
    copy_tokens(live.parent, second.parent, first.parent)

    assert (second / "same.object").samefile(first / "same.object")
    assert {path.stat().st_nlink for path in live.iterdir()} == {1}
    assert (first / "changed.object").read_text() == "old"
    assert (second / "changed.object").read_text() == (second / "added.object").read_text() == "new"
