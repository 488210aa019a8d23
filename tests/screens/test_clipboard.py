"""Only a program of the desktop can confirm that a text was copied."""

import pytest

from hsmctl.screens.widgets.clipboard import copy_with_program

pytestmark = pytest.mark.extended


@pytest.mark.parametrize(
    ("exit_codes", "ssh", "is_copied"),
    [
        ({}, "", False),
        ({"pbcopy": 0}, "", True),
        ({"xclip": 1}, "", False),
        ({"wl-copy": 1, "xclip": 0}, "", True),
        ({"pbcopy": 0}, "10.0.0.1 50000 10.0.0.2 22", False),
    ],
)
def test_a_text_counts_as_copied_if_a_program_took_it(tmp_path, monkeypatch, exit_codes, ssh, is_copied):
    for name, exit_code in exit_codes.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n/bin/cat >{tmp_path}/got-{exit_code}\nexit {exit_code}\n")
        (tmp_path / name).chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("SSH_CONNECTION", ssh)
    assert copy_with_program("clé") is is_copied
    if is_copied:
        assert (tmp_path / "got-0").read_text() == "clé"
