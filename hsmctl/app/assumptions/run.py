"""Runs the tests of all of hsmctl's assumptions about CloudHSM against one cluster.

An *assumption* is a behaviour of AWS's API or client software that hsmctl relies on, such as the format of
cloudhsm-cli's answers.

`hsmctl doctor` calls `Assumptions.run` and shows the results. The tests that need only AWS run in parallel. Those of
cloudhsm-cli, the PKCS#11 library and the audit log run in order, because they use each other's results. All share the
command's time limit.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial

from hsmctl.app.assumptions.audit_log import AuditLogAssumptions
from hsmctl.app.assumptions.aws import AwsAssumptions
from hsmctl.app.assumptions.cli import CliAssumptions
from hsmctl.app.assumptions.library import LibraryAssumptions
from hsmctl.app.assumptions.result import Tested, not_tested, result_of_error
from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.progress import PROGRESS
from hsmctl.base.time_limit import more_time, seconds_left
from hsmctl.connection import Connection

_SECONDS_TO_PRINT = 1.0
"""The part of the time limit that stays free for the results and the report."""


class Assumptions:
    """All tests for one cluster, which must have an ACTIVE HSM. Before its activation only AWS's answers are tested."""

    def __init__(self, connection: Connection, cluster: Cluster) -> None:
        self._clock = connection.clock
        self.cluster = cluster
        self._aws = AwsAssumptions(connection, cluster)
        self.cli = CliAssumptions(connection, cluster)
        self._library = LibraryAssumptions(connection, cluster, self._aws, self.cli)
        self.audit_log = AuditLogAssumptions(connection, cluster)

    def run(self) -> dict[str, Tested]:
        """Return the result of each test, by the name of its assumption."""
        results = self._run_together(self._aws.tests())
        client_tests = {**self.cli.tests(), **self._library.tests()}
        if not self.cluster.state.in_service:
            client_tests = dict.fromkeys(client_tests, partial(not_tested, "the cluster is not activated"))
        sequential_tests = {**client_tests, **self.audit_log.tests()}
        # It comes last, because a refusal of its login would keep the other tests from logging in.
        sequential_tests["cli-single"] = sequential_tests.pop("cli-single")
        for name, test in sequential_tests.items():
            PROGRESS.debug("testing %s", name)
            results |= self._run_together({name: test})
        return results

    def _run_together(self, tests: Mapping[str, Callable[[], Tested]]) -> dict[str, Tested]:
        """Run tests in parallel within the time that is left, and turn their errors into results."""
        seconds = seconds_left() - _SECONDS_TO_PRINT
        if seconds <= 0:
            return dict.fromkeys(tests, not_tested("timed out", more_time()))
        began = self._clock.monotonic()
        results = {}
        for name, outcome in fan_out(
            list(tests), lambda name: tests[name](), clock=self._clock, deadline=began + seconds
        ):
            result = result_of_error(outcome.error) if isinstance(outcome, Failed) else outcome.value
            results[name] = replace(result, seconds=self._clock.monotonic() - began)
        return {name: results[name] for name in tests}
