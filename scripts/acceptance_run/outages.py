"""Notices that AWS or the spare host does not answer, and waits until both do."""

import time
from collections.abc import Callable

from acceptance_run.account import AWS_ERRORS, Account
from acceptance_run.errors import StepFailed
from acceptance_run.host import SpareHost
from acceptance_run.limits import HOST_HOURS, MOST_HOURS
from acceptance_run.watch import Watch

_PAUSE_SECONDS = 10.0
"""With more frequent failed logins, sshd would block this machine."""


class Outages:
    """Tells a failure that an outage has caused from one that the run is there to find."""

    def __init__(self, account: Account, host: SpareHost, watch: Watch, tell: Callable[[str], None]) -> None:
        self._account = account
        self._host = host
        self._watch = watch
        self._tell = tell
        self._failed_tests = 0
        self.is_host_given_up = False
        """Whether the host does not answer, and the remaining time is kept for the steps that need only AWS."""

    @property
    def count(self) -> int:
        """A number that grows whenever AWS or the host is seen not to answer."""
        return self._failed_tests + self._watch.lost_readings

    def wait(self) -> None:
        """Return when AWS and the host answer. Raise OverLimit if the run's time ends first."""
        said = ""
        while problem := self._aws_problem() or self._host_problem():
            self._failed_tests += 1
            if problem != said:
                said = problem
                self._tell(problem)
            self._watch.require_limits()
            time.sleep(_PAUSE_SECONDS)
        if said:
            self._tell("  Going on.")

    def _aws_problem(self) -> str:
        """Read the credentials again, as the next command of hsmctl will, and test them."""
        try:
            self._account.sign_in()
            self._watch.look()
        except AWS_ERRORS as error:
            return f"  Waiting for AWS, until the run is {MOST_HOURS} hours old: {error}\n  {self._account.outage_fix}"
        return ""

    def _host_problem(self) -> str:
        try:
            self._host.require_answer()
        except StepFailed as error:
            self.is_host_given_up = self._watch.hours() > HOST_HOURS
            if not self.is_host_given_up:
                why = " ".join(error.output.split()) or error.says
                return f"  Waiting for the host, until the run is {HOST_HOURS} hours old: {why}"
        else:
            self.is_host_given_up = False
        return ""
