"""scripts/acceptance loses AWS and the host in each of its steps, as when a VPN reconnects, and no step fails.

An outage lasts two minutes, or until the run says that it waits: from then on its length changes nothing. A step that
orders something loses the connection when AWS has accepted the order and not yet answered; any other as it begins.
"""

import re
import threading
import time
from pathlib import Path

import pytest
from support.acceptance.lent_account import lent_account

from acceptance_run.steps import STEPS

pytestmark = pytest.mark.slow

SECONDS = 120
ORDERS = {
    "first-hsm": "CreateHsm",
    "initialize": "CreateHsm",
    "replace": "CreateHsm",
    "park": "DeleteHsm",
    "bring-back": "CreateHsm",
    "empty-restore": "CreateCluster",
    "restore-test": "CreateHsm",
    "clean-up": "DeleteHsm",
}


class Vpn:
    """Drops once in each step, which it reads from the run's log."""

    def __init__(self, account):
        self._account = account
        self._ssh_config = Path(account.lab.settings["ssh_config"])
        self._settings = self._ssh_config.read_text()
        self._lock = threading.Lock()
        self._down_since = None
        self._log_length = 0
        self.dropped_in = []

    def answer(self, request):
        self.follow_the_run()
        if self._down_since is not None:
            raise ConnectionResetError
        reply = request.ask_lab()
        with self._lock:
            if request.action == f"cloudhsm:{ORDERS.get(self._step())}" and self._drop():
                raise ConnectionResetError
        return reply

    def follow_the_run(self):
        with self._lock:
            if self._down_since is None:
                if self._step() not in ("", *ORDERS):
                    self._drop()
            elif time.monotonic() - self._down_since > SECONDS or self._is_noticed():
                self._ssh_config.write_text(self._settings)
                self._down_since = None

    def _drop(self):
        if self._step() in self.dropped_in:
            return False
        self.dropped_in.append(self._step())
        self._log_length = len(self._log())
        self._ssh_config.write_text(f"ProxyCommand false\n{self._settings}")
        self._down_since = time.monotonic()
        return True

    def _is_noticed(self):
        return bool(re.search(r"^(step |  Waiting for|  hsm-\w+: )", self._log()[self._log_length :], re.M))

    def _log(self):
        return "".join(path.read_text(errors="replace") for path in self._account.runs.glob("*/output.log"))

    def _step(self):
        log = self._log()
        if "\nCleaning up" in log:
            return "clean-up"
        return "".join(re.findall(r"^step \d+ of \d+: (.*)$", log, re.M)[-1:])


def test_no_step_fails():
    with lent_account() as account:
        before = account.inventory()
        vpn = Vpn(account)
        account.proxy.answer = vpn.answer
        has_ended = threading.Event()

        def follow():
            while not has_ended.wait(0.2):
                vpn.follow_the_run()

        threading.Thread(target=follow, daemon=True).start()
        try:
            account.run(steps=[step.name for step in STEPS])
        finally:
            has_ended.set()
        repeated = [step["name"] for step in account.report["steps"] if "retries" in step]
        print(f"\noutages in {len(vpn.dropped_in)} steps; repeated: {', '.join(repeated)}")  # noqa: T201
        assert {*vpn.dropped_in} >= ORDERS.keys()
        assert [step for step in account.report["steps"] if step["outcome"] != "passed"] == []
        assert account.refuted() == set()
        assert account.changes().count("cloudhsm:CreateHsm") <= 7
        assert account.inventory() == before
