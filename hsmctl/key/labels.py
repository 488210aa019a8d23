"""Whether a cluster has a key with a label that its token does not show.

A library lists the keys of the HSM that answers. cloudhsm-cli asks all HSMs, and earlier sync checks know the keys that
have vanished since.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable, UsageError
from hsmctl.base.settings.tokens import names_aws
from hsmctl.base.text_format import some
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.plan import Precondition
from hsmctl.connection import Service
from hsmctl.host.rules.cli_word import cli_label
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.key_problems import KeyProblems
from hsmctl.key.rules.labels import labels_of_uneven_keys
from hsmctl.sync.background_session import BackgroundSession
from hsmctl.token.rules.key import Identity, text
from hsmctl.token.rules.key_availability import NEEDED_HSMS
from hsmctl.token.rules.key_purpose import HALVES
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession

_logger = logging.getLogger(__name__)
_MOST_ASKED_SINGLY = 25


class KeyLabels(Service):
    """Checks the labels that objects are to get, after the token has accepted the password. No key is used."""

    def check(self, replica: Replica, new: Sequence[Identity], session: BackgroundSession | None = None) -> None:
        """Raise Conflict if a missing key has one of the labels, and the errors of `preconditions`."""
        checks = self.preconditions(replica, new, session)
        for check in checks:
            check.check()
        warn_of_unchecked(checks)

    def preconditions(
        self, replica: Replica, new: Sequence[Identity], session: BackgroundSession | None = None
    ) -> tuple[Precondition, ...]:
        """Return a failed check for each label that a missing key has, or an unknown one if not every HSM was asked.

        A `session` that has started saves time.

        Raises:
            HsmctlError: The host has cloudhsm-cli and it gave no answer, or earlier checks cannot be read.
        """
        cluster_id = replica.known_cluster_id
        if kept := self.use(KeyProblems).kept_labels(cluster_id, new):
            return kept
        keys = [identity for identity in new if identity.label and identity.object_class in HALVES]
        if not (keys and replica.cluster_id and self.connection.host_names(cluster_id)):
            return ()
        with ExitStack() as stack:
            session = session or stack.enter_context(closing(BackgroundSession(self.connection, replica)))
            return self._ask(replica, session, keys)

    def _ask(self, replica: Replica, session: BackgroundSession, keys: Sequence[Identity]) -> tuple[Precondition, ...]:
        labels = {key.label for key in keys}
        is_free = f"label {some(sorted(map(text, labels)))} is free on every HSM"
        deadline = self.clock.monotonic() + seconds_left()
        reports: Sequence[ReportedKey] = ()
        try:
            reports = session.ask(partial(keys_with_labels, labels=labels), deadline)()
        except HsmctlError as error:
            if session.connected_hsms is None and self._works_without_cli(replica, error):
                return (Precondition(what=is_free, holds=True, unknown=True, why=str(error)),)
            if isinstance(error, Denied):
                raise
            if not isinstance(error, Conflict):
                raise Unreachable(f"cannot check that {is_free}", str(error), error.hint) from error
            if (session.connected_hsms or 0) >= NEEDED_HSMS:  # with fewer, the availability check refuses every listing
                check = Command("sync check", cluster=replica.cluster_id)
                raise Conflict(f"cannot check that {is_free}", str(error), check) from error
        if failures := labels_of_uneven_keys(replica.cluster_id, keys, reports):
            return failures
        connected = session.connected_hsms or 0
        members = self.account.anywhere(replica.cluster_id).member_count
        if connected < members:
            why = f"{session.host} is connected to {connected} of {members} HSMs"
            return (Precondition(what=is_free, holds=True, unknown=True, why=why),)
        return ()

    def _works_without_cli(self, replica: Replica, error: HsmctlError) -> bool:
        """Return whether cloudhsm-cli did not start because it is not set up, rather than for lack of an answer.

        The HSMs of a lab need no client host, and an entry needs no access to AWS, without which no host is chosen.
        """
        lacks_aws = not (replica.is_implied or names_aws(self.context))
        return not isinstance(error, Unreachable) or replica.is_single_hsm or lacks_aws


def warn_of_unchecked(checks: Sequence[Precondition]) -> None:
    """Name the checks that could not be made, where no plan shows them."""
    for check in checks:
        if check.unknown:
            _logger.warning("not checked that %s: %s", check.what, check.why)


def keys_with_labels(session: CliSession, labels: Collection[bytes]) -> Sequence[ReportedKey]:
    """List the keys with these labels, or all keys if the labels are many or one does not fit in a filter."""
    filters = None
    if len(labels) <= _MOST_ASKED_SINGLY:
        with suppress(UsageError):
            filters = [{"label": cli_label(label)} for label in labels]
    if filters is None:
        return session.keys()[0]
    return [key for label_filter in filters for key in session.keys(label_filter)[0]]
