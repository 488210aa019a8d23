"""Checks that the label for a new, copied or renamed object is free on every HSM.

The PKCS#11 library lists only the keys of the HSM that answers, so a label can look free. cloudhsm-cli asks all HSMs,
and the stored sync checks also know keys that have vanished since.

A plan includes the result of `preconditions`; commands without a plan call `check`. `new` has the objects with their
new labels, and `holders` what a search for those labels has found on `replica`.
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
from hsmctl.base.text_format import list_names
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.plan import Precondition
from hsmctl.connection import Service
from hsmctl.host.rules.cli_word import cli_label
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.finding.sync_problems import KeyProblems
from hsmctl.key.rules.labels import ANOTHER_LABEL, label_conflicts, missing_key_label_conflicts
from hsmctl.sync.background_session import BackgroundSession
from hsmctl.token.rules.key import Identity, Key, text
from hsmctl.token.rules.key_availability import NEEDED_HSMS
from hsmctl.token.rules.key_purpose import HALVES
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession

_logger = logging.getLogger(__name__)
_MAX_LABEL_SEARCHES = 25
"""With more labels than this, all keys are listed once instead of searching for each label."""


class LabelChecks(Service):
    """Checks new labels on every HSM. Call it after the token has accepted the password. No key is used."""

    def check(
        self,
        replica: Replica,
        new: Sequence[Key],
        holders: Sequence[Key],
        session: BackgroundSession | None = None,
        fix: str = ANOTHER_LABEL,
    ) -> None:
        """Raise the first failure of `preconditions`, and log a warning if not every HSM could be asked."""
        checks = self.preconditions(replica, new, holders, session, fix)
        for check in checks:
            check.check()
        warn_of_unchecked(checks)

    def preconditions(
        self,
        replica: Replica,
        new: Sequence[Key],
        holders: Sequence[Key],
        session: BackgroundSession | None = None,
        fix: str = ANOTHER_LABEL,
    ) -> tuple[Precondition, ...]:
        """Return a failed precondition for each label in `new` that an unrelated object has on any HSM.

        `holders` and the stored sync checks come first. Without a conflict, cloudhsm-cli is asked, provided that the
        token belongs to a cluster with a client host and `new` has a key with a label. If not every HSM could be asked,
        the result is one precondition that is marked unknown.

        Raises HsmctlError if the host has cloudhsm-cli and it gave no answer, or earlier checks cannot be read.

        Args:
            session: A cloudhsm-cli session that has already been started, which saves time.
            fix: The advice if one of `holders` is in the way.
        """
        if conflicts := label_conflicts(new, holders, replica.name, fix):
            return conflicts
        identities = [key.identity for key in new]
        cluster_id = replica.known_cluster_id
        if conflicts := self.use(KeyProblems).label_conflicts(cluster_id, identities):
            return conflicts
        # `HALVES` has the classes of keys: secret, private and public. cloudhsm-cli lists no certificates.
        keys = [identity for identity in identities if identity.label and identity.object_class in HALVES]
        if not (keys and replica.cluster_id and self.connection.host_names(cluster_id)):
            return ()
        with ExitStack() as stack:
            session = session or stack.enter_context(closing(BackgroundSession(self.connection, replica)))
            return self._check_with_cli(replica, session, keys, {key.reference for key in new})

    def _check_with_cli(
        self, replica: Replica, session: BackgroundSession, keys: Sequence[Identity], own: Collection[str]
    ) -> tuple[Precondition, ...]:
        """Ask cloudhsm-cli whether a key on only some HSMs has one of the labels of `keys`.

        The keys with the key-references `own` are those that get the labels, and do not count.

        If cloudhsm-cli answers, each such key gives a failed precondition. Without one, the result is empty if the host
        is connected to every HSM. Otherwise it is *unknown*: the plan may go on, but does not show the check as passed.

        If cloudhsm-cli never started (`connected_hsms` is None) and `_may_skip_cli` allows that, the result is unknown
        too.

        Any other error stops the command, with one exception. The Client SDK's key availability check refuses keys that
        fewer than two HSMs (`NEEDED_HSMS`) have. So with fewer connected HSMs, a refused listing (Conflict) says
        nothing about the label, and counts as an empty answer.
        """
        labels = {key.label for key in keys}
        statement = f"label {list_names(sorted(map(text, labels)))} is free on every HSM"
        deadline = self.clock.monotonic() + seconds_left()
        reports: Sequence[ReportedKey] = ()
        try:
            # `ask` queues the request, and returns a function that waits for the answer.
            reports = session.ask(partial(keys_with_labels, labels=labels), deadline)()
        except HsmctlError as error:
            if session.connected_hsms is None and self._may_skip_cli(replica, error):
                return (Precondition(what=statement, holds=True, unknown=True, why=str(error)),)
            if isinstance(error, Denied):
                raise
            if not isinstance(error, Conflict):
                raise Unreachable(f"cannot check that {statement}", str(error), error.hint) from error
            if (session.connected_hsms or 0) >= NEEDED_HSMS:  # with fewer, the availability check refuses every listing
                check = Command("sync check", cluster=replica.cluster_id)
                raise Conflict(f"cannot check that {statement}", str(error), check) from error
        if failures := missing_key_label_conflicts(replica.cluster_id, keys, reports, own):
            return failures
        connected = session.connected_hsms or 0
        members = self.account.find_in_any_region(replica.cluster_id).member_count
        if connected < members:
            why = f"{session.host} is connected to {connected} of {members} HSMs"
            return (Precondition(what=statement, holds=True, unknown=True, why=why),)
        return ()

    def _may_skip_cli(self, replica: Replica, error: HsmctlError) -> bool:
        """Return whether to go on without cloudhsm-cli, because it is not set up rather than unreachable.

        Any error other than Unreachable means that it is not set up. Unreachable is tolerated in two cases. A lab's
        HSMs (`is_single_hsm`) need no client host. And a token that is configured in the context (not `is_implied`)
        needs no AWS access, but if the context names no account, region, profile or cluster, no host can be chosen.
        """
        lacks_aws = not (replica.is_implied or names_aws(self.context))
        return not isinstance(error, Unreachable) or replica.is_single_hsm or lacks_aws


def warn_of_unchecked(checks: Sequence[Precondition]) -> None:
    """Log a warning for each precondition whose result is unknown; for callers that show no plan."""
    for check in checks:
        if check.unknown:
            _logger.warning("not checked that %s: %s", check.what, check.why)


def keys_with_labels(session: CliSession, labels: Collection[bytes]) -> Sequence[ReportedKey]:
    """List the keys with these labels, or all keys if the labels are many or one does not fit in a filter."""
    filters = None
    if len(labels) <= _MAX_LABEL_SEARCHES:
        with suppress(UsageError):
            filters = [{"label": cli_label(label)} for label in labels]
    if filters is None:
        return session.keys()[0]
    return [key for label_filter in filters for key in session.keys(label_filter)[0]]
