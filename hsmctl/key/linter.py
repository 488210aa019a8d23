"""Gathers the data for `key lint`, runs the rules in `rules/lint.py`, and applies the waivers.

Besides the key listing, the rules need cloudhsm-cli's reports and each key's *origin*: what this machine's journal and
earlier sync checks say about when it was created. A source that cannot be read is passed as a `Doubt`, which leaves a
rule unjudged and never lets it pass.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.settings.tokens import has_only_tokens
from hsmctl.connection import Service
from hsmctl.key.rules.all_keys import AllKeys
from hsmctl.key.rules.key_age import ORIGIN_RECORDS, KeyOrigins, check_origins, journal_origins
from hsmctl.key.rules.lint import KeyRecords, LintOptions, LintResult, judge
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.key.rules.lint_waivers import apply_waivers, key_name
from hsmctl.token.rules.replica import Replica

_RULES_ONLY_FOR_CLUSTERS = {"KY-09": "keys on a token have a single user, and PKCS#11 has no approvals"}
"""Why a rule does not apply to a token that is no cluster, by rule id."""


class KeyLinter(Service):
    """Checks keys against the rules."""

    def judge(self, all_keys: AllKeys, replicas: Sequence[Replica], options: LintOptions) -> LintResult:
        """Check the listed keys of a cluster or token against the rules, and apply the waivers.

        Args:
            replicas: All HSMs or tokens on which the keys may have been created. They are not contacted; their names
                select the records of the journal.
        """
        origins = self.origins(all_keys.replica, [other.name for other in replicas])
        records = KeyRecords(
            now=self.clock.now(),
            births=origins,
            user=all_keys.inventory.user.lower(),
            gap=all_keys.gap,
            lacks_certificates=bool(all_keys.token_failure),
            scope=all_keys.scope,
        )
        # There are no reports for a token that is no cluster. `beyond` holds the rules that do not apply.
        if all_keys.reports is None:
            records = replace(records, beyond=_RULES_ONLY_FOR_CLUSTERS)
        else:
            records = replace(records, reports=all_keys.reports)
        cluster = self._cluster(all_keys.replica)
        # A cluster that was not restored began empty, so no key generated on it is older than the cluster.
        if cluster and not cluster.source_backup_id:
            records = replace(records, cluster_created=cluster.created)
        return self.waive(judge(all_keys.inventory.keys, options, records), all_keys, cluster)

    def waive(self, result: LintResult, all_keys: AllKeys, cluster: Cluster | None) -> LintResult:
        """Return the result with the configured waivers for this cluster or token applied.

        `cluster` is AWS's description of the listed cluster; None if the token is no cluster, or AWS could not be read.
        """
        cluster_or_token = all_keys.replica.cluster_id or all_keys.replica.name
        waivers = self.context.waivers
        if cluster and waivers:
            key_and_user_names = [key_name(key) for key in all_keys.inventory.keys]
            if all_keys.scope:
                key_and_user_names += all_keys.scope.unlisted_users
            # A waiver that names the cluster by its name is changed to the id, unless a key or user has that name too.
            waivers = tuple(
                waiver.for_cluster(cluster_or_token, cluster.name, key_and_user_names) for waiver in waivers
            )
        return apply_waivers(result, waivers, [cluster_or_token], self.clock.now().date())

    def _cluster(self, replica: Replica) -> Cluster | None:
        """Return the cluster behind a token, if the context reaches AWS."""
        if replica.cluster_id and not has_only_tokens(self.context):
            with suppress(HsmctlError):
                return self.account.find_in_any_region(replica.cluster_id)
        return None

    def origins(self, replica: Replica, replica_names: Sequence[str]) -> KeyOrigins | Doubt:
        """Return when the keys were created or first seen, according to this machine's records.

        The journal's records are more precise than those of sync checks, which compare the keys of HSMs, and replace
        them.

        Args:
            replica_names: The names of all HSMs or tokens on which the keys may have been created.
        """
        try:
            first_seen = check_origins(self.connection.history.sighted(replica.cluster_id or replica.name))
            records = self.journal.summary().records_of(*ORIGIN_RECORDS)
            return {**first_seen, **journal_origins(records, replica.cluster_id, replica_names)}
        except HsmctlError as error:
            return Doubt(f"cannot read this machine's records: {error}", error.hint)
