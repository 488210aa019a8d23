"""Finds in the HSMs' audit logs whether somebody has changed a password since hsmctl last knew it to be right.

A locked user cannot log in, so this is the only evidence that a stored password is an old one.
"""

import logging
from datetime import datetime, timedelta

from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.base.evidence import Ok
from hsmctl.base.fanout import fan_out, run_within
from hsmctl.base.time_limit import seconds_left
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.rules.audit_log import SUCCESS
from hsmctl.cluster.rules.log_search import LogSearch
from hsmctl.connection import Service
from hsmctl.state.rules.observation import Subject, Topic
from hsmctl.token.login import Login

_logger = logging.getLogger(__name__)
_SETTING_PASSWORD = ("CN_CHANGE_PSWD", "CN_CREATE_USER", "CN_CREATE_CO")
_MOST_SECONDS = 15.0
"""A locked user is an outage, so the unlock does not wait longer for the logs."""
_PROOF_TO_END = timedelta(minutes=5)
"""How long before the end of an operation it may have logged in with the password that it has set."""


class OutsideChanges(Service):
    """Searches the audit logs for changes of one user's password."""

    def last_unknown_change(self, cluster_id: str, login: Login, set_at: datetime | None) -> datetime | None:
        """Return the newest logged change after hsmctl last set or used this password; None if none was read.

        Args:
            set_at: When hsmctl last set a password from this place, according to the journal.
        """
        try:
            since = self._last_known(cluster_id, login, set_at)
            return since and max(self._changes(cluster_id, login.user, since), default=None)
        except Interrupted:
            raise
        except HsmctlError as error:
            _logger.info("changes of the password of %s were not read: %s", login.user, error)
            return None

    def _last_known(self, cluster_id: str, login: Login, set_at: datetime | None) -> datetime | None:
        """Return when hsmctl last set or used this password; None if it never has, as after a colleague's change.

        If this machine has noted no login of the user, the last listing of the user's keys stands in for one.
        """
        breaker = self.connection.breaker
        used_at = breaker.accepted_at(cluster_id, login)
        any_used_at = breaker.last_accepted(cluster_id, login.user)
        if any_used_at is None:
            listing = Subject(Topic.KEYS, login.user.lower())
            observations = self.connection.history.memory(cluster_id).observations
            used_at = max((seen.at for seen in observations if listing in seen.scope.subjects), default=None)
        elif used_at is None and set_at and set_at < any_used_at + _PROOF_TO_END:
            return None  # hsmctl has set another password than the one that is stored now
        return max(filter(None, (set_at, used_at)), default=None)

    def _changes(self, cluster_id: str, user: str, since: datetime) -> list[datetime]:
        """Return the times of the changes in those logs that were read in time."""
        log = self.use(AwsAuditLog)
        now = self.clock.now()
        deadline = self.clock.monotonic() + min(_MOST_SECONDS, seconds_left() / 4)
        streams = run_within(lambda: log.streams(cluster_id, since), "audit logs", clock=self.clock, deadline=deadline)
        search = LogSearch(any_of=_SETTING_PASSWORD)
        outcomes = fan_out(
            streams,
            lambda stream: log.entries(cluster_id, stream, since, now, search=search).entries,
            clock=self.clock,
            deadline=deadline,
        )
        entries = (entry for _, outcome in outcomes if isinstance(outcome, Ok) for entry in outcome.value)
        changes = (entry for entry in entries if entry.opcode in _SETTING_PASSWORD and entry.code == SUCCESS)
        return [entry.at for entry in changes if entry.user.lower() == user.lower() and entry.at > since]
