"""A password that the operator declines to type is no failed login."""

import pytest
from support.model.faulty_hsm import SETTINGS, FaultyScene
from support.model.keyboard import Keyboard
from support.model.true_cluster import USERS
from support.model.walk import walking

from hsmctl.base.errors import ExitCode


@pytest.mark.parametrize("declined", [USERS[:1], USERS[1:2], USERS], ids=["own", "other", "all"])
@pytest.mark.parametrize("command", ["sync check orders", "sync check orders --via each-hsm", "status orders --all"])
def test_it_stores_no_problem_and_the_result_names_the_user(command, declined):
    with walking(SETTINGS["plain"]) as walk:
        keyboard = Keyboard(FaultyScene(walk).machine).store_nothing()
        assert keyboard.run("sync check orders").code == ExitCode.OK
        keyboard.answers = dict.fromkeys(declined, "")
        ran = keyboard.run(command)
        assert "Could not log in" not in ran.out
        assert min(declined) in ran.out, ran.out
        assert ran.code == (ExitCode.OK if command.startswith("status") else ExitCode.PARTIAL), ran.out
        status = keyboard.run("status orders")
        assert status.code == ExitCode.OK, status.out
