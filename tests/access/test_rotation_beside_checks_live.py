"""Passwords in three kinds of store are rotated while a team checks a lab, whose audit log counts the failed logins."""

import os
import time
from datetime import timedelta
from tempfile import mkdtemp

import boto3
import pytest
from support.forked_runs import data, hsmctl
from support.lab.rehearsal import rehearsal

from hsmctl.base.settings import Flags
from hsmctl.base.settings.loader import load
from hsmctl.connection import Connection
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.state.recall import recall
from hsmctl.status.periodic_sync import PeriodicSyncChecks
from hsmctl.sync.checking.checks import KnownTarget, SyncChecks
from hsmctl.sync.commands.watch import repeat_check
from hsmctl.sync.rules.checking.request import SyncRequest

pytestmark = pytest.mark.extended

SINKS = {"billing": "secretsmanager:hsm/billing", "orders": "ssm:/hsm/orders"}
USERS = ("ops_cu", *SINKS)
SECONDS = 600
PATIENT = f"--timeout {SECONDS}s"


def new_machine():
    os.environ["HSMCTL_STATE_HOME"] = mkdtemp(dir=os.environ["HOME"])


def connect():
    new_machine()
    return Connection(load(Flags()), pytest.fail)


class Team:
    def __init__(self, cluster_id):
        self.uis = [ContextSession(connect(), lambda _: None) for _ in range(2)]
        self.exporter = connect().use(PeriodicSyncChecks)
        watcher = connect()
        self.cluster = watcher.account.cluster(cluster_id)
        target = KnownTarget(watcher, self.cluster)
        self.watch = repeat_check(lambda: watcher.use(SyncChecks).check(target, SyncRequest()), watcher.clock, every=0)

    async def assert_round_passes(self):
        for ui in self.uis:
            await ui.check(self.cluster)
            assert not ui.fleet.check(self.cluster).coverage.evidence.failed_logins
        assert list(self.exporter.run_due(timedelta(0), time.monotonic() + SECONDS)) == []
        watched, _ = next(self.watch)
        assert watched.exit_code == 0
        new_machine()
        hsmctl(f"sync check --require-keys {PATIENT}")


def failed_logins(cluster_id):
    """Wait until the audit log has a failed login, and return all of them."""
    search = boto3.Session().client("logs").get_paginator("filter_log_events")
    for _ in range(SECONDS):
        messages = search.paginate(logGroupName=f"/aws/cloudhsm/{cluster_id}").search("events[].message")
        if failures := [message for message in messages if "LOGIN_FAILURE" in message]:
            break
        time.sleep(1)
    return failures


@pytest.mark.slow
async def test_rotations_between_rounds_leave_no_failed_login_in_the_audit_log():
    with rehearsal("--hsms 2 --seed-keys 1 --delay 0") as lab:
        lab.add_settings('state = "s3://hsmctl-lab/team"')
        cluster_id = data("cluster list", "[0].cluster_id")
        for user, sink in SINKS.items():
            hsmctl(f"user create {user} --role crypto-user --sink {sink} --save {PATIENT}")
        team = Team(cluster_id)
        await team.assert_round_passes()
        for user in USERS:
            hsmctl(f"user change-password {user} --confirm {cluster_id[-6:]} {PATIENT}")
        await team.assert_round_passes()

        memory = team.exporter.connection.history
        checks = [
            check for check in recall(memory, cluster_id, team.exporter.clock.now()).observations if check.verdict
        ]
        assert {(check.passed, check.unlisted_users) for check in checks} == {(True, ())}
        assert len(data("sync history")) == 10

        # One wrong login at the end shows that the log has caught up, and that it would list the others.
        (lab.folder / lab.settings["password"]["file"]).write_text("Replaced-last-week-1")
        hsmctl(f"key list {PATIENT}", (4,))
        assert len(failed_logins(cluster_id)) == 1
