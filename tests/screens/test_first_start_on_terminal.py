"""On a real terminal, the first start opens what was chosen."""

import pytest
from support.screens.real_terminal import real_terminal

pytestmark = pytest.mark.extended

PROFILES = """
[default]
region = us-west-2

[profile payments]
region = eu-north-1
"""


def test_try_the_lab_opens_the_lab():
    with real_terminal() as terminal:
        terminal.open("ui")
        terminal.sees("L +Try the lab")
        terminal.press("L")
        terminal.sees("enter +Start the lab")
        terminal.press("Enter")
        header = terminal.sees("Actions", seconds=300).splitlines()[0]
        assert "LAB" in header
        terminal.sees(terminal.run("--lab", "hsm", "list", "-o", "name")[:10])
        terminal.press("q")
        terminal.ends()


@pytest.mark.parametrize(("key", "is_saved"), [("C-j", True), ("Escape", False)])
def test_connecting_opens_the_chosen_profile(key, is_saved):
    with real_terminal() as terminal:
        (terminal.home / ".aws").mkdir()
        (terminal.home / ".aws" / "config").write_text(PROFILES)
        terminal.open("ui")
        terminal.sees("L +Try the lab")
        terminal.press("Down")
        terminal.sees("Save as +payments", "Region +eu-north-1")
        terminal.press(key)
        header = terminal.sees("Actions").splitlines()[0]
        assert "eu-north-1" in header
        assert ("payments" in header) == is_saved
        assert (terminal.home / ".config" / "hsmctl" / "config.toml").exists() == is_saved
