"""What every step works with: hsmctl, OpenSSL, the account, the host and the findings."""

import json
import re
import shlex
from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from acceptance_run.account import AWS_ERRORS, Account, Row, hsms_of, is_outage
from acceptance_run.errors import UNEXPECTED_ANSWER, ConnectionLost, StepFailed, StepSkipped
from acceptance_run.findings import Findings
from acceptance_run.host import SpareHost
from acceptance_run.limits import Quota
from acceptance_run.outages import Outages
from acceptance_run.programs import HSMCTL, LOG, TIMED_OUT, Ended, Programs
from acceptance_run.record import Record
from acceptance_run.terminal import say
from acceptance_run.waiting import MINUTE, attempts
from acceptance_run.watch import Watch
from hsmctl.base.errors import ExitCode
from hsmctl.host.rules import cli_messages

USER = "acceptance"
CLIENT = "spare"
CA = "ca.crt"
MESSAGE = "config.toml"
"""The file that is signed and encrypted. Any will do."""
USER_PASSWORD = "user.password"  # noqa: S105 - the name of a file
ADMIN_PASSWORD = "admin.password"  # noqa: S105
ANY_RESULT = range(ExitCode.BUG)
"""Every exit code but those of a crash, a signal and a timeout."""
STATE_SECONDS = 30 * MINUTE
"""How long AWS may take to reach a state."""
_COMMAND_SECONDS = 90 * MINUTE
_LOST = re.compile(
    r"check the network and the endpoint|AWS session expired|no answer from|cannot be reached (?:at|through)"
    r"|connection.{0,60}(?:lost|closed|reset|refused)",
    re.IGNORECASE,
)
"""How hsmctl reports an outage, which may be over when the run tests for it."""


class Trial:
    """The means and the results of one run."""

    def __init__(self, record: Record, account: Account, programs: Programs) -> None:
        self.record = record
        self.folder = record.folder
        self.account = account
        self.programs = programs
        self.host = SpareHost(record, programs)
        self.log_file = record.folder / LOG
        self.watch = Watch(account, record, self.tell)
        self.outages = Outages(account, self.host, self.watch, self.tell)
        self.findings = Findings()
        self.quota = Quota()
        self.seen: dict[str, object] = {}
        """What the current step has seen. It goes into the report, so it has only fixed words and numbers."""
        self.doctor: dict[str, Any] | None = None
        """The report of `hsmctl doctor`."""
        self.is_verified = False
        """Whether hsmctl has accepted the hardware of the first HSM."""
        self.is_up = False
        """Whether `cluster up` has got to its end."""
        self.is_retry = False
        """Whether the current step has been tried before."""
        self.has_logged_in = False
        """Whether a plain cloudhsm-cli has logged in as the crypto user."""
        self._is_login_refused = False
        self._failed_operations: set[str] = set()
        self.signers: dict[str, str] = {}
        """The label of the signing key of each kind."""
        self.ml_dsa_errors: list[str] = []
        """The library's codes for a refused ML-DSA key or signature."""
        self.keys_before: int | None = None
        """The number of keys before the HSMs change; None if they could not be listed."""
        self.replaced_id = ""
        self.parked_hsms: list[Row] = []
        self.has_hsmctl_parked = False
        self.has_asked_for_address = False
        """Whether a plain call has ordered an HSM at the address of a parked one."""
        self.is_restore_tested = False

    def tell(self, text: str = "") -> None:
        """Print a line, and log it."""
        say(text)
        self.programs.log(f"{text}\n")

    def hsmctl(self, line: str, codes: Container[int] = (0,)) -> Ended:
        """Run a command, and raise StepFailed unless it has one of these exit codes."""
        command = [HSMCTL, *shlex.split(line)]
        ended = self.programs.run(command, seconds=_COMMAND_SECONDS, meanwhile=self.watch.guard)
        if ended.code not in codes:
            raise command_failure(line, ended)
        return ended

    def ask_hsmctl(self, line: str) -> Ended:
        """Run a command whose refusal is a result too. Raise ConnectionLost if an outage may have caused it."""
        outages_before = self.outages.count
        ended = self.hsmctl(line, ANY_RESULT)
        self.outages.wait()
        if self.outages.count != outages_before:
            raise ConnectionLost(f"hsmctl {_verb(line)} ran during an outage")
        return ended

    def on_cluster(self, line: str) -> Ended:
        """Run a command on the run's cluster, which may not be the only one."""
        return self.hsmctl(f"{line} --cluster {self.cluster_id}")

    def data(self, line: str) -> Any:  # noqa: ANN401
        """Return the data of a command's JSON."""
        return json.loads(self.hsmctl(f"{line} -o json").out)["data"]

    def change(self, line: str) -> Ended:
        """Run a command that changes the run's cluster, and confirm it."""
        return self.on_cluster(f"{line} --confirm {self.cluster_id[-6:]}")

    def resume(self) -> bool:
        """Resume the change that an earlier attempt of this step has left open; return whether there was one."""
        if not self.is_retry:
            return False
        operations = [name for name in self._open_operations() if name not in self._failed_operations]
        for operation in operations:
            self.hsmctl(f"operation resume {operation} --confirm {self.cluster_id[-6:]}")
        return bool(operations)

    def abandon_operations(self) -> None:
        """Close what a failed command has left open, which would make hsmctl refuse the next change."""
        with suppress(StepFailed):
            operations = self._open_operations()
            self._failed_operations.update(operations)
            for operation in operations:
                self.hsmctl(f"operation abandon {operation} --reason 'a step of the acceptance run failed'")

    def _open_operations(self) -> list[str]:
        return self.hsmctl("operation list -o name").out.split()

    @contextmanager
    def if_possible(self, name: str) -> Iterator[None]:
        """Let the step go on if this part of it fails for another reason than an outage."""
        try:
            yield
        except (StepFailed, StepSkipped, FileNotFoundError, *AWS_ERRORS, *UNEXPECTED_ANSWER) as error:
            if is_outage(error) or (isinstance(error, ConnectionLost) and not self.outages.is_host_given_up):
                raise
            self.seen[name] = "failed"
            self.programs.log(f"{name}: {error}\n")

    def require_own_host(self) -> None:
        """Skip the step if somebody has given the host to another cluster since the run began."""
        if self.host.names_other_cluster() or self.host.serves_others((self.folder / CA).read_text()):
            raise StepSkipped("the host now serves another cluster")

    def openssl(self, line: str, codes: Container[int] = (0,)) -> Ended:
        ended = self.programs.run(["openssl", *shlex.split(line)])
        if ended.code not in codes:
            raise StepFailed(f"openssl {line.split()[0]} exited with {ended.code}", ended.out + ended.errors)
        return ended

    def cli(self, line: str) -> Any:  # noqa: ANN401
        """Return the data of a plain cloudhsm-cli's answer to the crypto user.

        A refused password is not tried again, because a locked user would fail the other steps too. Before the first
        login, any refusal but an outage may mean that.
        """
        if self._is_login_refused:
            raise StepSkipped("a plain cloudhsm-cli cannot log in")
        password = (self.folder / USER_PASSWORD).read_text().strip()
        answer = self.host.cli(line, f"{USER}:{password}")
        if answer["error_code"]:
            message = str(answer.get("data"))
            is_wrong_password = bool(cli_messages.WRONG_PASSWORD.search(message))
            self._is_login_refused = is_wrong_password or not (self.has_logged_in or cli_messages.is_outage(message))
            raise StepFailed(f"cloudhsm-cli refused {line.partition(' -')[0]}", message)
        self.has_logged_in = True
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

    def active_hsms(self) -> list[Row]:
        hsms = [hsm for hsm in self.hsms() if hsm["State"] == "ACTIVE"]
        if not hsms:
            raise StepFailed("the cluster has no ACTIVE HSM")
        return hsms

    def settled_hsms(self) -> list[Row]:
        """Wait until no HSM of the cluster is being created or deleted."""
        self.wait_until("the HSMs are settled", lambda: all("PROGRESS" not in hsm["State"] for hsm in self.hsms()))
        return self.hsms()

    def pause(self, seconds: float) -> None:
        for _ in self.attempts(seconds):
            pass

    def attempts(self, seconds: float) -> Iterator[None]:
        """Yield again and again for this time, within the run's limits."""
        for _ in attempts(seconds):
            self.watch.guard()
            yield

    def wait_until(self, what: str, is_so: Callable[[], bool]) -> None:
        if not any(is_so() for _ in self.attempts(STATE_SECONDS)):
            raise StepFailed(f"AWS did not show within {STATE_SECONDS / MINUTE:.0f} minutes that {what}")

    def wait_for_hsms(self, count: int) -> list[Row]:
        """Wait until the HSMs are settled, and require so many ACTIVE ones."""
        hsms = self.settled_hsms()
        states = [hsm["State"] for hsm in hsms]
        if states != ["ACTIVE"] * count:
            raise StepFailed(f"the cluster should have {count} ACTIVE HSMs, and has: {', '.join(states) or 'none'}")
        return hsms

    def require_room(self, hsms: int, clusters: int = 1) -> None:
        """Skip the step unless the run may have so many HSMs and clusters in all.

        Only the missing ones need room. Colleagues may have bought HSMs since the run began.
        """
        existing = self.account.clusters()
        own_clusters = self.account.own_clusters(self.record, existing)
        own_hsms = len(hsms_of(own_clusters))
        new_hsms = max(0, hsms - own_hsms)
        new_clusters = max(0, clusters - len(own_clusters))
        if (new_hsms or new_clusters) and (why := self.quota.why_no_room(existing, own_hsms, new_hsms, new_clusters)):
            raise StepSkipped(why)


def command_failure(line: str, ended: Ended) -> StepFailed:
    """Return the error for a command of hsmctl, with its message or else its last lines."""
    how = "did not end in time" if ended.code == TIMED_OUT else f"exited with {ended.code}"
    lines = [text for text in f"{ended.errors}\n{ended.out}".splitlines() if text.strip()]
    messages = [text for text in lines if text.lstrip().startswith(("hsmctl:", "×", '{"error"', '"says"'))]
    is_lost = ended.code in (ExitCode.UNKNOWN, ExitCode.DENIED) and reports_outage(ended)
    kind = ConnectionLost if is_lost else StepFailed
    return kind(f"hsmctl {_verb(line)} {how}", "\n".join(messages or lines[-3:]))


def reports_outage(ended: Ended) -> bool:
    """Return whether a command of hsmctl tells of an outage, in its error or among its results."""
    return bool(_LOST.search(" ".join(f"{ended.errors} {ended.out}".split())))


def _verb(line: str) -> str:
    return " ".join(re.findall(r"^[a-z]+(?: [a-z]+\b(?!-))?", line))
