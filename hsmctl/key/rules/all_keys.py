"""The keys of every crypto user of a cluster, or those of a token, and which are missing among them."""

from __future__ import annotations

from dataclasses import dataclass

from hsmctl.base.settings.hints import ClusterSection, set_token_cluster
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.key.rules.sharing import Reports
from hsmctl.key.rules.token_scope import UNREADABLE_FIX
from hsmctl.sync.rules.key_scope import KeyScope, UnlistedReason
from hsmctl.sync.rules.required_keys import accept_command
from hsmctl.token.rules.replica import Inventory, Replica


@dataclass(frozen=True, slots=True, kw_only=True)
class AllKeys:
    """The objects of a cluster or token, each once, with its owner where that is known."""

    replica: Replica
    inventory: Inventory
    """Its `user` is the token's own, with whom key commands log in."""
    scope: KeyScope | None = None
    """None for a token that is no cluster: it has a single user."""
    reports: Reports | Doubt | None = None
    """What cloudhsm-cli says of the keys, or why it could not be asked; None for such a token."""
    token_failure: str = ""
    """Why cloudhsm-cli alone has listed the keys, and so no certificate."""
    section: ClusterSection | None = None
    """Where a hint puts the cluster's settings; None for the context itself."""

    @property
    def gap(self) -> Doubt | None:
        """Say which keys are missing, and how to list them; None if the listing is enough, or one user was chosen."""
        if self.inventory.gap:
            return Doubt(self.inventory.gap, UNREADABLE_FIX)
        if self.scope is None or self.scope.is_enough or self.replica.user:
            return None
        fix = self.scope.fix
        if users := [other.user for other in self.scope.missing if other.reason is UnlistedReason.NO_PASSWORD]:
            fix += "; or, to do without these keys: " + accept_command(users, self.section)
        if not self.replica.cluster_id:
            fix = set_token_cluster(self.replica.name)
        elif self.scope.unlisted is None and isinstance(self.reports, Doubt):
            fix = self.reports.fix
        return Doubt(self.scope.line_with_failures, fix)
