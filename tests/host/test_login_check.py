"""Proves that a locked or differing user is not logged in over PKCS#11, unless no client host can check the user."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import pytest
from support.host.memory_clients import MemoryCluster, MemoryConsoles
from support.world import CLUSTER, HSMS, FakeClock, World

from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.secret import Secret
from hsmctl.host.io.console_chooser import ConsoleChooser
from hsmctl.host.login_check import LockedUserCheck
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

REPLICA = Replica(name="cluster", address="module:/lib.so", cluster_id=CLUSTER)
LOGIN = Login("crypto_user", Secret("correct horse"))


class Door:
    """A gate with a client host; it records the logins that were allowed."""

    def __init__(self) -> None:
        self.cluster = MemoryCluster(hsms=HSMS, addresses=("127.16.1.10",))
        self.through: list[str] = []
        self.asked = 0
        self.caution = LockedUserCheck(self.console, self.behind, FakeClock())

    def console(self) -> ConsoleChooser:
        self.asked += 1
        world = World()
        world.consoles = MemoryConsoles(self.cluster)
        return world.hsmctl().console

    @contextmanager
    def behind(self, _: Replica, login: Login, __: float) -> Iterator[None]:
        self.through.append(login.user)
        yield

    def log_in(self, replica: Replica = REPLICA, login: Login = LOGIN) -> None:
        with self.caution.gate(replica, login, 1e9):
            pass


def test_a_sound_user_is_looked_at_once() -> None:
    door = Door()
    door.log_in()
    door.log_in()
    assert (door.through, door.asked) == (["crypto_user"] * 2, 1)


def test_a_single_hsm_is_asked_itself() -> None:
    door = Door()
    door.log_in(replace(REPLICA, address="tls:127.16.1.10:2223"))
    assert (door.through, door.asked) == (["crypto_user"], 0)


@pytest.mark.parametrize("trouble", ["locked", "missing"])
def test_nothing_is_sent_for_a_user_who_is_not_sound(trouble: str) -> None:
    door = Door()
    users = door.cluster.users[HSMS[1]] = dict(door.cluster.users[HSMS[1]])
    if trouble == "locked":
        users["crypto_user"] = replace(users["crypto_user"], failures=5)
    else:
        del users["crypto_user"]
    with pytest.raises(Denied, match="attempts left: unknown"):
        door.log_in()
    assert door.through == []


def test_who_is_no_crypto_user_is_told_so() -> None:
    door = Door()
    for login in (Login("nobody", LOGIN.password), Login("admin", LOGIN.password)):
        with pytest.raises(Conflict):
            door.log_in(login=login)
    assert door.through == []


def test_where_nobody_can_look_the_breaker_is_left_to_it() -> None:
    door = Door()
    door.cluster.down["app1"] = Unreachable("app1", "no answer")
    door.log_in()
    door.log_in(replace(REPLICA, cluster_id=""))
    assert door.through == ["crypto_user"] * 2
