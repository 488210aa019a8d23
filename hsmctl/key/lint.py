"""Checks keys against the rules, with cloudhsm-cli's reports and this machine's records in addition to the listing.

A source that cannot be read makes a rule unjudged, never kept.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from hsmctl.base.errors import HsmctlError
from hsmctl.base.ports import Clock
from hsmctl.change.ports import Journal
from hsmctl.host.cli_hosts import ConsoleService
from hsmctl.host.rules.user import Role
from hsmctl.key.list_and_generate import Listing
from hsmctl.key.rules.key_age import KeyOrigins, check_origins, journal_origins
from hsmctl.key.rules.lint import KeyRecords, LintOptions, LintResult, judge
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.key.rules.sharing import Reports, reports_of
from hsmctl.sync.ports import History
from hsmctl.token.ports import Login
from hsmctl.token.rules.replica import Replica

_NO_CLUSTER = {"KY-09": "keys on a token have a single user, and PKCS#11 has no approvals"}


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyLinter:
    """Checks keys against the rules."""

    clock: Clock
    journal: Journal
    history: Callable[[], History]
    console: Callable[[], ConsoleService]
    login: Callable[[Replica], Login]

    def judge(self, listing: Listing, replicas: Sequence[Replica], wanted: LintOptions) -> LintResult:
        """Check the keys in a listing; `replicas` are those on which they may have been created."""
        replica, keys = listing.replica, listing.inventory.keys
        born = self.origins(replica, [each.name for each in replicas])
        beside = KeyRecords(now=self.clock.now(), births=born, beyond={} if replica.realm else _NO_CLUSTER)
        alone = judge(keys, wanted, beside)
        open_ = {each.rule.rule_id for each in alone.unjudged} - {"KY-07"}
        if not replica.realm or not open_:
            return alone
        return judge(keys, wanted, replace(beside, reports=self._reports(replica)))

    def origins(self, replica: Replica, places: Sequence[str]) -> KeyOrigins | Doubt:
        """The keys' ages from this machine's records; the journal's are more precise than those of checks."""
        try:
            seen = check_origins(self.history().sighted(replica.realm or replica.name))
            return {**seen, **journal_origins(self.journal.records(), replica.realm, places)}
        except HsmctlError as error:
            return _doubt("cannot read this machine's records", error)

    def _reports(self, replica: Replica) -> Reports | Doubt:
        """cloudhsm-cli's reports about the listed user's keys; no key is used."""
        try:
            with (
                self.console().open(replica.realm) as console,
                console.login(self.login(replica), Role.CRYPTO_USER) as session,
            ):
                keys, _ = session.keys()
                return reports_of(keys)
        except HsmctlError as error:
            return _doubt("sharing and approvals are known only to cloudhsm-cli", error)


def _doubt(what: str, error: HsmctlError) -> Doubt:
    return Doubt(f"{what}: {error}", error.hint)
