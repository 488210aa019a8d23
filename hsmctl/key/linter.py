"""Checks keys against the rules, with cloudhsm-cli's reports and this machine's records in addition to the listing.

A source that cannot be read makes a rule unjudged, never kept.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.base.errors import HsmctlError
from hsmctl.connection import Service
from hsmctl.key.rules.all_keys import AllKeys
from hsmctl.key.rules.key_age import KeyOrigins, check_origins, journal_origins
from hsmctl.key.rules.lint import KeyRecords, LintOptions, LintResult, judge
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.token.rules.replica import Replica

_NO_CLUSTER = {"KY-09": "keys on a token have a single user, and PKCS#11 has no approvals"}


class KeyLinter(Service):
    """Checks keys against the rules."""

    def judge(self, all_keys: AllKeys, replicas: Sequence[Replica], wanted: LintOptions) -> LintResult:
        """Check the keys of a cluster or token; `replicas` are those on which they may have been created."""
        origins = self.origins(all_keys.replica, [other.name for other in replicas])
        records = KeyRecords(
            now=self.clock.now(),
            births=origins,
            user=all_keys.inventory.user.lower(),
            gap=all_keys.gap,
            scope=all_keys.scope,
        )
        if all_keys.reports is None:
            records = replace(records, beyond=_NO_CLUSTER)
        else:
            records = replace(records, reports=all_keys.reports)
        return judge(all_keys.inventory.keys, wanted, records)

    def origins(self, replica: Replica, replica_names: Sequence[str]) -> KeyOrigins | Doubt:
        """The keys' ages from this machine's records; the journal's are more precise than those of checks."""
        try:
            first_sightings = check_origins(self.connection.history.sighted(replica.cluster_id or replica.name))
            return {**first_sightings, **journal_origins(self.journal.records(), replica.cluster_id, replica_names)}
        except HsmctlError as error:
            return Doubt(f"cannot read this machine's records: {error}", error.hint)
