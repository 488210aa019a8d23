"""What every step works with: hsmctl, OpenSSL, the account, the host and the findings."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable, Container, Iterator
from typing import Any

from acceptance_run.account import Account, Row, hsms_of
from acceptance_run.errors import StepFailed, StepSkipped
from acceptance_run.findings import Findings
from acceptance_run.host import SpareHost
from acceptance_run.limits import Quota
from acceptance_run.programs import HSMCTL, TIMED_OUT, Ended, Programs
from acceptance_run.record import Record
from acceptance_run.waiting import MINUTE, attempts
from acceptance_run.watch import Watch

USER = "acceptance"
CLIENT = "spare"
CA = "ca.crt"
MESSAGE = "config.toml"
"""The file that is signed and encrypted. Any will do."""
USER_PASSWORD = "user.password"  # noqa: S105 - the name of a file
ANY_CODE = range(-64, 256)
_COMMAND_SECONDS = 90 * MINUTE
_STATE_SECONDS = 30 * MINUTE


class Trial:
    """The means and the results of one run."""

    def __init__(self, record: Record, account: Account, programs: Programs) -> None:
        self.record = record
        self.folder = record.folder
        self.account = account
        self.programs = programs
        self.host = SpareHost(record, programs)
        self.watch = Watch(account, record)
        self.findings = Findings()
        self.quota = Quota()
        self.seen: dict[str, object] = {}
        """What the current step has seen. It goes into the report, so it has only fixed words and numbers."""
        self.doctor: dict[str, Any] | None = None
        """The report of `hsmctl doctor`."""
        self.is_verified = False
        """Whether hsmctl has accepted the hardware of the first HSM."""
        self.parked_addresses: set[str] = set()
        self.parked_keys = 0

    def hsmctl(self, line: str, codes: Container[int] = (0,)) -> Ended:
        """Run a command, and raise StepFailed unless it has one of these exit codes."""
        command = [HSMCTL, *shlex.split(line)]
        ended = self.programs.run(command, seconds=_COMMAND_SECONDS, meanwhile=self.watch.guard)
        if ended.code not in codes:
            raise command_failure(line, ended)
        return ended

    def on_cluster(self, line: str, codes: Container[int] = (0,)) -> Ended:
        """Run a command on the run's cluster, which may not be the only one."""
        return self.hsmctl(f"{line} --cluster {self.cluster_id}", codes)

    def data(self, line: str) -> Any:  # noqa: ANN401
        """Return the data of a command's JSON."""
        return json.loads(self.hsmctl(f"{line} -o json").out)["data"]

    def change(self, line: str) -> Ended:
        """Run a command that changes the run's cluster, and confirm it."""
        return self.on_cluster(f"{line} --confirm {self.cluster_id[-6:]}")

    def openssl(self, line: str, codes: Container[int] = (0,)) -> Ended:
        ended = self.programs.run(["openssl", *shlex.split(line)])
        if ended.code not in codes:
            raise StepFailed(f"openssl {line.split()[0]} exited with {ended.code}", ended.out + ended.errors)
        return ended

    def cli(self, line: str) -> Any:  # noqa: ANN401
        """Return the data of a plain cloudhsm-cli's answer to the crypto user."""
        password = (self.folder / USER_PASSWORD).read_text().strip()
        answer = self.host.cli(line, f"{USER}:{password}")
        if answer["error_code"]:
            raise StepFailed(f"cloudhsm-cli refused {line.partition(' -')[0]}", str(answer.get("data")))
        return answer["data"]

    @property
    def cluster_id(self) -> str:
        return self.record.clusters[0]

    def cluster(self) -> Row:
        """Read the cluster that the run has created first."""
        clusters = self.watch.look()
        if not clusters or clusters[0]["ClusterId"] != self.cluster_id:
            raise StepFailed("AWS lists no cluster with the run's tag")
        return clusters[0]

    def hsms(self) -> list[Row]:
        return hsms_of([self.cluster()])

    def attempts(self, seconds: float) -> Iterator[None]:
        """Yield again and again for this time, within the run's limits."""
        for _ in attempts(seconds):
            self.watch.guard()
            yield

    def wait_until(self, what: str, is_so: Callable[[], bool]) -> None:
        if not any(is_so() for _ in self.attempts(_STATE_SECONDS)):
            raise StepFailed(f"AWS did not show within {_STATE_SECONDS / MINUTE:.0f} minutes that {what}")

    def wait_for_hsms(self, count: int) -> list[Row]:
        """Wait until no HSM of the cluster is being created or deleted, and require so many ACTIVE ones."""
        self.wait_until("the HSMs are settled", lambda: all("PROGRESS" not in hsm["State"] for hsm in self.hsms()))
        hsms = self.hsms()
        states = [hsm["State"] for hsm in hsms]
        if states != ["ACTIVE"] * count:
            raise StepFailed(f"the cluster should have {count} ACTIVE HSMs, and has: {', '.join(states) or 'none'}")
        return hsms

    def require_room(self, hsms: int, clusters: int = 0) -> None:
        """Skip the step unless it may buy so much. Colleagues may have bought HSMs since the run began."""
        existing = self.account.clusters()
        own_hsms = hsms_of(self.account.own_clusters(self.record, existing))
        if why := self.quota.why_no_room(existing, len(own_hsms), hsms, clusters):
            raise StepSkipped(why)


def command_failure(line: str, ended: Ended) -> StepFailed:
    """Return the error for a command of hsmctl, with its message or else its last lines."""
    verb = " ".join(re.findall(r"^[a-z]+(?: [a-z]+\b(?!-))?", line))
    how = "did not end in time" if ended.code == TIMED_OUT else f"exited with {ended.code}"
    lines = [text for text in f"{ended.errors}\n{ended.out}".splitlines() if text.strip()]
    messages = [text for text in lines if text.lstrip().startswith(("hsmctl:", "×", '{"error"', '"says"'))]
    return StepFailed(f"hsmctl {verb} {how}", "\n".join(messages or lines[-3:]))
