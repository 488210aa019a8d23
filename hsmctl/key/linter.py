"""Checks keys against the rules, with cloudhsm-cli's reports and this machine's records in addition to the listing.

A source that cannot be read makes a rule unjudged, never kept.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.base.errors import HsmctlError
from hsmctl.connection import Service
from hsmctl.host.rules.user import Role
from hsmctl.key.rules.key_age import KeyOrigins, check_origins, journal_origins
from hsmctl.key.rules.lint import KeyRecords, LintOptions, LintResult, judge
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.key.rules.sharing import Reports, reports_of
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.replica import Replica

_NO_CLUSTER = {"KY-09": "keys on a token have a single user, and PKCS#11 has no approvals"}


class KeyLinter(Service):
    """Checks keys against the rules."""

    def judge(
        self, replica: Replica, keys: Sequence[Key], replicas: Sequence[Replica], wanted: LintOptions
    ) -> LintResult:
        """Check the keys of a replica; `replicas` are those on which they may have been created."""
        origins = self.origins(replica, [other.name for other in replicas])
        inapplicable = {} if replica.cluster_id else _NO_CLUSTER
        records = KeyRecords(now=self.clock.now(), births=origins, beyond=inapplicable)
        without_reports = judge(keys, wanted, records)
        # cloudhsm-cli is asked only if it can help, and it does not know a key's age.
        undecided_rules = {group.rule.rule_id for group in without_reports.unjudged} - {"KY-07"}
        if not replica.cluster_id or not undecided_rules:
            return without_reports
        return judge(keys, wanted, replace(records, reports=self._reports(replica)))

    def origins(self, replica: Replica, replica_names: Sequence[str]) -> KeyOrigins | Doubt:
        """The keys' ages from this machine's records; the journal's are more precise than those of checks."""
        try:
            first_sightings = check_origins(self.connection.history.sighted(replica.cluster_id or replica.name))
            return {**first_sightings, **journal_origins(self.journal.records(), replica.cluster_id, replica_names)}
        except HsmctlError as error:
            return _doubt("cannot read this machine's records", error)

    def _reports(self, replica: Replica) -> Reports | Doubt:
        """cloudhsm-cli's reports about the listed user's keys; no key is used."""
        try:
            with (
                self.connection.console.open(replica.cluster_id) as console,
                console.login(self.connection.login(replica), Role.CRYPTO_USER) as session,
            ):
                keys, _ = session.keys()
                return reports_of(keys)
        except HsmctlError as error:
            return _doubt("only cloudhsm-cli reports sharing and quorum values", error)


def _doubt(what: str, error: HsmctlError) -> Doubt:
    return Doubt(f"{what}: {error}", error.hint)
