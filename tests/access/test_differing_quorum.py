"""`quorum set` brings HSMs into agreement that require different numbers of approvals for it."""

from contextlib import contextmanager

import pytest
from support.changes import scenes
from support.changes.scenes import END, run
from support.host.memory_clients import MemoryConsole, MemoryConsoles, MemorySession
from support.world import HSMS, World

from hsmctl.base.errors import Denied, DeviceError, ExitCode
from hsmctl.cluster.io.approval_bundle import FileBundles
from hsmctl.host.rules.quorum import approvals


class Session(MemorySession):
    """Each HSM judges the approvals by its own number."""

    def new_token(self, service, reference=""):
        if 1 in map(self._cluster.numbers.get, self._cluster.reached()):
            raise DeviceError("generate", "no token without a quorum")
        self._cluster.tokens.clear()
        return super().new_token(service)

    def set_quorum_value(self, service, value, approval=None):
        numbers = self._cluster.numbers
        signature_count = len(approval["signatures"]) if approval else 1
        willing = [hsm for hsm in self._cluster.reached() if numbers[hsm] <= signature_count]
        numbers.update(dict.fromkeys(willing, value))
        if willing != self._cluster.reached():
            raise Denied("set-quorum-value", self._cluster.refusal)


class Console(MemoryConsole):
    def quorum(self):
        first, *others = set(map(self._cluster.numbers.get, self._cluster.reached()))
        return {"user": 0, "quorum": None if others else approvals(first)}, ()

    @contextmanager
    def login(self, login, role, factor=None):
        with super().login(login, role):
            yield Session(self._cluster, login.user)


class Consoles(MemoryConsoles):
    @contextmanager
    def open(self, host, cluster_id, config=""):
        yield Console(self.cluster, cluster_id, host)


class Team(World):
    """Five approvers, of whom only as many sign as are asked for."""

    def __init__(self, folder, *numbers):
        super().__init__()
        self.folder = folder
        self.bundle = str(folder / "approve.json")
        self.requests = []
        self.hsms = self.consoles.cluster
        self.hsms.numbers = dict(zip(HSMS, numbers, strict=True))
        self.hsms.refusal = "Too few quorum approvals"
        self.consoles = Consoles(self.hsms)
        self.clock.sleep = self._sign
        for name in ("admin", *"bcde"):
            scenes._user(name, role="admin", quorum=True)(self)

    def set(self, words):
        return run(self, f"quorum set {words} --bundle {self.bundle} {END}")

    def _sign(self, _seconds):
        bundle = FileBundles().read(self.bundle)
        self.requests.append(bundle.needs)
        for name in list(bundle.approvers)[: bundle.needs]:
            bundle = bundle.with_signature(name, "admin", b"signature")
        FileBundles().write(self.bundle, bundle)


@pytest.mark.parametrize("value", [1, 2, 3])
@pytest.mark.parametrize("numbers", [(1, 1, 2), (2, 2, 3), (1, 2, 4)])
def test_any_difference_ends_with_any_value(tmp_path, numbers, value):
    team = Team(tmp_path, *numbers)
    ran = team.set(f"quorum {value}")
    assert ran.code == ExitCode.OK, ran.err
    assert set(team.hsms.numbers.values()) == {value}


@pytest.mark.parametrize(("old", "new"), [(2, 4), (4, 2)])
def test_the_journal_spares_the_approvers_a_second_signature(tmp_path, old, new):
    team = Team(tmp_path, old, old, old)
    team.hsms.connected = set(HSMS[:2])
    assert team.set(f"quorum {new} --allow-disconnected outage").code == ExitCode.PARTIAL
    team.hsms.connected = set(HSMS)
    assert team.set("quorum 2").code == ExitCode.OK
    assert team.requests == [old, 4]


def test_a_first_quorum_is_finished_without_approvals(tmp_path):
    assert run(Team(tmp_path, 2, 2, 1), f"quorum set quorum 2 {END}").code == ExitCode.OK


def test_a_value_that_only_some_hsms_accept_is_partial_and_blocks_no_repetition(tmp_path):
    team = Team(tmp_path, 2, 2, 1)
    ran = run(team, f"quorum set quorum 3 {END}")
    assert ran.code == ExitCode.PARTIAL
    assert "--bundle approve-quorum.json" in ran.err
    assert team.set("quorum 3").code == ExitCode.OK


def test_another_refusal_asks_no_further_approver(tmp_path):
    team = Team(tmp_path, 2, 2, 3)
    team.hsms.refusal = "Invalid username-signature pair"
    assert team.set("quorum 1").code == ExitCode.PARTIAL
    assert team.requests == [2]


def test_a_refused_login_is_no_partial_change(tmp_path):
    team = Team(tmp_path, 2, 2, 3)
    scenes._user("admin", password="another one")(team)
    assert team.set("quorum 2").code == ExitCode.DENIED


@pytest.mark.parametrize("words", ["user 2", "quorum 1"])
def test_what_an_hsm_is_sure_to_refuse_is_not_sent(tmp_path, words):
    assert run(Team(tmp_path, 1, 1, 2), f"quorum set {words} {END}").code == ExitCode.CONFLICT


def test_a_quorum_that_nobody_could_approve_is_not_spread(tmp_path):
    team = Team(tmp_path, 1, 1, 2)
    for name in "bcde":
        scenes._user(name, quorum=False)(team)
    assert team.set("quorum 1").code == ExitCode.CONFLICT
