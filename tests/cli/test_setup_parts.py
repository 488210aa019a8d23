"""The parts of `config setup` that need no lab."""

import pytest
from support.command_run import hsmctl
from support.world import World

from hsmctl.app.setup.dialog import Question
from hsmctl.base.errors import ExitCode
from hsmctl.host.io.ssh_aliases import SshAliases


@pytest.mark.parametrize(
    ("typed", "answer"), [("", "app1"), ("2", "app2"), (" 1, 2 other\n", "app1,app2,other"), ("Skip", "")]
)
def test_choices_are_answered_by_number_or_name(typed, answer):
    assert (
        Question(text="Which?", choices={"app1": "", "app2": ""}, default="app1", several=True).answer(typed) == answer
    )


@pytest.mark.parametrize(("typed", "agrees"), [("", True), ("Y", True), ("no", False), ("skip", False), ("ja", False)])
def test_only_yes_is_consent(typed, agrees):
    assert bool(Question(text="Test?", default="yes", is_yes_or_no=True).answer(typed)) is agrees


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["web", "10.0.0.5", "i-0a"], "orders-app"),
        (["app2", "10.0.0.6", "i-0b"], "app2"),
        (["app3", "10.0.0.7", "i-0c"], "i-0c"),
        (["app4", "10.0.0.8"], ""),
    ],
)
def test_a_machine_is_found_in_the_ssh_configuration(tmp_path, names, expected):
    (tmp_path / "more").write_text("Host orders-app\r\n  HostName=10.0.0.5\r\n")
    (tmp_path / "config").write_text(f"Include {tmp_path}/mo*\nHost app2 # mine\nHost i-* !x\nHost *\n  User me\n")
    assert SshAliases(tmp_path / "config").name_of(names) == expected


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("--lab", "lab context"),
        ("-c prod --region us-west-2", "its region is eu-central-1"),
        ("--endpoint-url http://127.0.0.1:1 --region eu-central-1", "--emulator"),
    ],
)
def test_a_doubtful_context_is_not_written(tmp_path, line, why):
    text = '[context.prod]\nregion = "eu-central-1"\n'
    (tmp_path / "config.toml").write_text(text)
    ran = hsmctl(World(), "config", "setup", *line.split(), folder=tmp_path, environ={"HOME": str(tmp_path)})
    assert ran.code == ExitCode.USAGE
    assert why in ran.err
    assert (tmp_path / "config.toml").read_text() == text
