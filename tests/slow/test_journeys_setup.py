"""From an empty home with an AWS profile to a check of all keys, on a real terminal, without editing a file."""

import pytest
from support.forked_runs import require
from support.screens.real_terminal import real_terminal

pytestmark = pytest.mark.slow

_MOST_ANSWERS = 8
_ALL_KEYS = r"No differences found in all \d+ keys of 2 crypto users"
_ANSWERS = (
    (r"Which can hsmctl log in to\? \[app1\]", ""),
    (r"without a login\? \[all\]", ""),
    ("password of ops_cu", "file:~/.local/state/hsmctl/lab/secrets/ops_cu"),
    ("locking ops_cu", ""),
    ("password of billing", "file:billing.pin"),
    ("locking billing", ""),
)


@pytest.fixture
def terminal():
    """Its user has two AWS profiles, and no configuration of hsmctl."""
    require("sshd", "openssh-server")
    with real_terminal() as terminal:
        terminal.run("lab", "up", "--hsms", "2", "--seed-keys", "3", "--clients", "2", "--delay", "0")
        (terminal.home / ".aws").mkdir()
        profile = terminal.run("lab", "context", "prod", "--aws-profile")
        (terminal.home / ".aws/config").write_text(f"{profile}\n[profile other]\nregion = eu-west-1\n")
        colleague = terminal.home.with_name("colleague.toml")
        colleague.write_text(terminal.run("lab", "context", "prod"))
        terminal.environment |= {"HSMCTL_CONFIG": str(colleague), "HSMCTL_CONTEXT": "prod"}
        terminal.run("config", "set", "passwords.billing", "file:billing.pin")
        terminal.run("user", "create", "billing", "--role", "crypto-user")
        terminal.run("key", "generate", "AES", "--label", "invoices", "--crypto-user", "billing")
        del terminal.environment["HSMCTL_CONFIG"], terminal.environment["HSMCTL_CONTEXT"]
        yield terminal


def _answer(terminal, *answers):
    for question, answer in answers:
        terminal.sees(question)
        if answer:
            terminal.type(answer)
        terminal.press("Enter")


def test_config_setup_ends_in_a_check_of_all_keys(terminal):
    answers = ((r"AWS profile \[prod\]", ""), *_ANSWERS)
    assert len(answers) <= _MOST_ANSWERS
    terminal.open("config", "setup")
    _answer(terminal, *answers)
    terminal.sees(_ALL_KEYS)
    terminal.ends()
    assert "keys of 2 crypto users" in terminal.run("sync", "check")

    terminal.open("config", "setup")
    terminal.sees(r"Which can hsmctl log in to\? \[skip\]")
    terminal.press("C-c")
    terminal.ends(130)
    terminal.run("config", "check")


def test_the_first_start_of_the_ui_does_the_same(terminal):
    terminal.open("ui", size=(80, 24))
    terminal.sees("Save and connect")
    terminal.press("C-j")
    _answer(terminal, *_ANSWERS)
    terminal.sees(_ALL_KEYS, "Open the clusters")
    terminal.press("Enter")
    terminal.sees("hsm-[a-z0-9]")
    assert "keys of 2 crypto users" in terminal.run("sync", "check")
