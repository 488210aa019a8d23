"""What all changes of keys share: selecting the objects, asking who owns them, and the frame of the plan.

Before each step the object is found again by class, id and label (`identity`) and by fingerprint (`material`), and it
is changed only if all match.

In every plan, `choose` picks the keys to change from a listing, and `seconds` is the time limit for reading them.
"""

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from hsmctl.aws.cluster import Backup
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import HsmctlError, Interrupted, NotFound
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.connection import Service
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.finding.cli_reports import ClusterKeys
from hsmctl.key.planned_tokens import PlannedTokens
from hsmctl.key.rules.change_steps import ChangedToken
from hsmctl.key.rules.kms_keys import check_no_backing_key
from hsmctl.key.rules.share_checks import owner_checks
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch, find_same_object
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_pairs import group_pairs
from hsmctl.token.rules.key_purpose import HALVES
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import permanent_identity

_logger = logging.getLogger(__name__)


type ChooseKeys = Callable[[Sequence[Key]], Sequence[Key]]
"""A function that selects the keys to change from the objects that were found on a token."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeScope:
    """The HSMs or token on which keys are to be changed, and the details that the plan needs."""

    replicas: tuple[Replica, ...]
    cluster_id: str | None
    """None for a token that belongs to no cluster."""
    account: str
    region: str
    names: Sequence[KeyName] = ()
    """The keys to search for; their related objects are found too. If empty, all keys are listed."""
    backups: tuple[Backup, ...] = ()
    """The cluster's usable backups, for the warnings of a deletion."""
    retention_days: int | None = None
    bundle: str = ""
    """The file for approvals, if a key has a quorum."""
    allow_duplicate: bool = False
    """Whether a key may get a label that an unrelated key has."""


class ChosenKeys(NamedTuple):
    """The objects that were found on a token when a change was planned, and the selected ones."""

    replica: Replica
    """The replica that answered."""
    token: ChangedToken
    keys: tuple[Key, ...]
    """The objects that the scope names and those related to them; all objects if it names none."""
    chosen: tuple[Key, ...]
    """The objects to change."""


class ChangePlanning(Service):
    """Reads what the plan of a change needs."""

    def owner_checks(self, replica: Replica, keys: Sequence[Key], seconds: float) -> tuple[Precondition, ...]:
        """Return a failed check for each key that another user owns.

        If cloudhsm-cli names no owner, there is no check, and the HSM itself refuses the change.
        """
        return owner_checks(self.reports(replica, keys, seconds), self.connection.logins.get(replica).user.lower())

    def reports(self, replica: Replica, keys: Sequence[Key], seconds: float) -> Sequence[ReportedKey | None]:
        """Return cloudhsm-cli's report on each key, with its owners and the users that it is shared with.

        PKCS#11 shows neither. Only secret, private and public keys (`HALVES`) are asked about. The result is empty for
        a token without a cluster or client host, and if cloudhsm-cli fails.
        """
        keys = [key for key in keys if key.identity.object_class in HALVES]
        if not (keys and replica.cluster_id and self.connection.host_names(replica.cluster_id)):
            return ()
        try:
            return self.use(ClusterKeys).reports(replica, keys, seconds / 2)
        except Interrupted:
            raise
        except HsmctlError as error:
            _logger.warning("could not check who owns and shares %s: %s", count_or_name(keys), error)
            return ()

    def make_plan(
        self,
        title: str,
        scope: ChangeScope,
        replica: Replica,
        steps: tuple[Step, ...],
        preconditions: tuple[Precondition, ...] = (),
        warnings: tuple[str, ...] = (),
    ) -> Plan:
        """Return a plan for the keys of a cluster or token; `replica` is the one that listed them."""
        return Plan(
            title=self.use(PlannedTokens).title(title, replica),
            region=scope.region,
            account=scope.account,
            made_at=self.clock.now(),
            cluster_id=scope.cluster_id,
            steps=steps,
            preconditions=preconditions,
            noun="key",
            subject="" if scope.cluster_id else replica.name,
            warnings=tuple(warning for warning in warnings if warning),
        )

    def select_keys(
        self,
        scope: ChangeScope,
        choose: ChooseKeys,
        seconds: float,
        find_more: Callable[[KeySearch], object] | None = None,
    ) -> ChosenKeys:
        """Search the first replica that answers, and select the objects to change with `choose`.

        The `token` of the result has the inputs by which each step later recognizes the same token.

        Args:
            find_more: Adds further objects that the plan's checks need to the search.
        """

        def collect(search: KeySearch) -> tuple[Key, ...]:
            search.find_candidates(scope.names)
            if find_more:
                find_more(search)
            return search.keys

        def list_keys(replica: Replica, token: Token) -> ChosenKeys:
            keys = collect(KeySearch.for_token(token))
            identity = permanent_identity(replica, token)
            inputs = self.use(PlannedTokens).inputs(replica, token)
            changed_token = ChangedToken(name=replica.name, identity=identity, inputs=inputs)
            return ChosenKeys(replica, changed_token, keys, ())

        if scope.replicas[0].is_cli_only:
            listed = self._search_with_cli(scope.replicas[0], collect, seconds)
        else:
            listed = self.connection.token_opener.read(scope.replicas, seconds, list_keys)
        selected = tuple(choose(listed.keys))
        if not selected:
            where = scope.cluster_id or listed.replica.name
            raise NotFound("no matching key", f"no key on {where} matches", Command("key list", cluster=SAME_CLUSTER))
        check_no_backing_key(selected)
        return listed._replace(chosen=selected)

    def _search_with_cli(
        self, replica: Replica, collect: Callable[[KeySearch], tuple[Key, ...]], seconds: float
    ) -> ChosenKeys:
        inputs = self.use(PlannedTokens).cli_inputs(replica)
        changed_token = ChangedToken(name=replica.name, identity=replica.cluster_id, inputs=inputs)
        with self.use(ClusterKeys).source(replica, seconds) as source:
            return ChosenKeys(replica, changed_token, collect(KeySearch(source)), ())

    def find_same(self, step: Step, results: StepResults, key: Key) -> Key | None:
        """Return the object as the token lists it, or None."""
        with self.use(PlannedTokens).open_step_token(step, results) as (_, token):
            return find_same_object(token, key)


def count_or_name(keys: Sequence[Key]) -> str:
    """Name the keys for a title or message: "web", "both halves of web" or "3 keys"."""
    first, *others = group_pairs(keys)
    if others:
        return f"{len(keys)} keys"
    if first.public:
        return f"both halves of {first.key.title}"
    return first.key.title
