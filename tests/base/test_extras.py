"""Proves that the advice for a missing extra works in the environment at hand, with hsmctl on no package index."""

import sys

import pytest

from hsmctl.base.extras import install_command, packages


def test_the_packages_of_an_extra_are_named_and_never_hsmctl_itself() -> None:
    assert any(each.startswith("moto") for each in packages("lab"))
    assert not any("extra ==" in each or each.startswith("hsmctl") for each in packages("lab"))
    assert packages("unknown") == []


@pytest.mark.parametrize(
    ("mark", "begins"),
    [
        ("", f"{sys.executable} -m pip install "),
        ("pipx_metadata.json", "pipx inject hsmctl "),
        ("uv-receipt.toml", "uv pip install --python "),
    ],
)
def test_the_tool_that_made_the_environment_installs_into_it(mark, begins, tmp_path, monkeypatch) -> None:
    home = tmp_path / "hsmctl"
    home.mkdir()
    if mark:
        (home / mark).touch()
    monkeypatch.setattr(sys, "prefix", str(home))
    command = install_command("cbom")
    assert command.startswith(begins)
    assert "'cyclonedx-python-lib<12,>=11'" in command
