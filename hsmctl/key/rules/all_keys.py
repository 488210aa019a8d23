"""The result of listing the keys of all crypto users of a cluster, or all keys of a token.

`AllKeyListings` builds an `AllKeys`; `key lint`, `key inventory` and `key list --all-users` read it. A user whose
password is not stored cannot be listed, so the result has a *scope* that says whose keys it covers. Its `gap` is a
`Doubt`: the reason why needed keys are missing, and the fix.
"""

from dataclasses import dataclass

from hsmctl.base.settings.hints import ClusterSection, set_token_cluster
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.key.rules.sharing import Reports
from hsmctl.key.rules.token_scope import UNREADABLE_FIX
from hsmctl.sync.rules.checking.required_keys import accept_command
from hsmctl.sync.rules.listing.key_scope import KeyScope, UnlistedReason
from hsmctl.token.rules.replica import Inventory, Replica


@dataclass(frozen=True, slots=True, kw_only=True)
class AllKeys:
    """The objects of a cluster or token, each once, with its owner where that is known."""

    replica: Replica
    """The HSM or PKCS#11 token whose keys were listed. CloudHSM's library shows a whole cluster as one token."""
    inventory: Inventory
    """The listed objects. Its `user` is the crypto user with whom key commands log in to the token."""
    scope: KeyScope | None = None
    """Whose keys were listed; None for a token that is no cluster, which has a single user."""
    reports: Reports | Doubt | None = None
    """What cloudhsm-cli reports about the keys, or why it could not be asked; None if the token is no cluster."""
    token_failure: str = ""
    """Why the PKCS#11 listing failed, if only cloudhsm-cli listed the keys; certificates are then missing."""
    section: ClusterSection | None = None
    """The cluster's section, which a suggested `config set` command changes; None to change the context itself."""

    @property
    def gap(self) -> Doubt | None:
        """Which needed keys are missing, and how to list them; None if none are.

        Objects that the token refused to read (`inventory.gap`) are always a gap. Other users' keys are not needed if
        the operator chose one user (`replica.user`), or if the scope `is_enough`: it lacks at most the keys of kmsuser
        and of the users in the setting `count_only_users`.

        The fix is normally the one for `scope.missing`, the needed users who were not listed. But a token without a
        cluster setting first needs that setting. And if not even the users are known (`scope.unlisted` is None),
        cloudhsm-cli must be made to work first.
        """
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
