"""scripts/acceptance is killed in each of its steps. Its next start leaves the account and the host as they were.

Only the steps that the killed one needs run before it. A step that orders something is killed when AWS has accepted
the order and not yet answered; any other as it ends.
"""

import signal

import pytest
from support.acceptance.lent_account import lent_account

from acceptance_run.steps import STEPS

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("acceptance-killed")]

ORDERS = {
    "first-hsm": ("CreateHsm", 1),
    "initialize": ("CreateHsm", 2),
    "replace": ("CreateHsm", 3),
    "park": ("DeleteHsm", 1),
    "bring-back": ("CreateHsm", 3),
    "empty-restore": ("CreateCluster", 2),
    "restore-test": ("CreateHsm", 3),
    "clean-up": ("DeleteHsm", 1),
}
"""The request at which a step is killed, and which of its kind in the run that is."""
STEPS_TO_REACH = {
    "key-counts": ["new-key", "key-counts"],
    "doctor": ["ready", "doctor"],
    "empty-restore": ["ready", "empty-restore"],
    "restore-test": ["manifest", "restore-test"],
    "clean-up": ["ready"],
}
"""What must run so that a step gets as far as its order or its end, if that is more than it needs to begin."""


@pytest.fixture(scope="module")
def account():
    with lent_account() as made:
        yield made


@pytest.mark.parametrize("step", [*ORDERS, *(step.name for step in STEPS if step.name not in ORDERS)])
def test_the_next_start_cleans_up(account, step):
    account.reset()
    before = account.inventory()
    operation, number = ORDERS.get(step, ("", 0))

    def kill_at_the_order(request):
        reply = request.ask_lab()
        if request.action == f"cloudhsm:{operation}" and account.changes().count(request.action) == number:
            account.process.kill()
        return reply

    account.proxy.answer = kill_at_the_order
    steps = STEPS_TO_REACH.get(step, [step])
    killed = account.run(steps=steps, killed_after="" if operation else step)
    assert killed.code == -signal.SIGKILL
    assert killed.text.rpartition("\nstep ")[2].splitlines()[0].endswith("ready" if step == "clean-up" else step)
    assert account.step(step)["says"] == "it was interrupted"

    account.proxy.answer = lambda _: None
    again = account.run("delete no", steps=[step], words=None if operation else ["--clean-up"])
    assert "Type delete" in again.text.partition("Type create")[0]
    assert "No HSM or cluster of the run is left" in again.text
    assert account.inventory() == before
