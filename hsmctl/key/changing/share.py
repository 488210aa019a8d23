"""Plans and runs `key share` and `key unshare`, which change the crypto users who can use a cluster's keys.

PKCS#11 has no sharing, so every step logs in to cloudhsm-cli as the key's owner. A plan has one step for each key and
user. A step collects quorum approvals if the key needs them, and then confirms the change in the key's report.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, ClassVar, override

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, Partial, UsageError, after_change
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import pluralize, printable
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.action import Action
from hsmctl.change.rules.impact import REPEAT, Impact
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.approvals import ApprovalRequest, Approvals
from hsmctl.connection import Service
from hsmctl.host.rules.cli_session_commands import sharing_line
from hsmctl.host.rules.quorum import KEY_MANAGEMENT, approvals
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser, Role, find
from hsmctl.host.session_check import key_change_obstacles
from hsmctl.key.changing.planning import ChangePlanning, ChangeScope, ChooseKeys
from hsmctl.key.creating.shared_labels import LabelClashes, SharedLabels
from hsmctl.key.finding.cli_reports import (
    ClusterKeys,
    only_report,
    report_by_reference,
    reports_for,
    single_report,
)
from hsmctl.key.planned_tokens import PlannedTokens, token_uses
from hsmctl.key.rules.change_steps import KeyAction
from hsmctl.key.rules.share_checks import (
    ShareInputs,
    SharingWanted,
    is_as_wanted,
    key_approvers,
    key_checks,
    user_check,
)
from hsmctl.token.key_search import MOST_SEARCHES
from hsmctl.token.rules.key import Key, ObjectClass

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession


class KeyShare(Service):
    """Plans and runs changes of who can use a key.

    `scope.replicas` are the cluster's tokens or HSMs to try in turn, and `seconds` is the time limit for each reading
    of keys while the plan is made.
    """

    def plan(self, scope: ChangeScope, choose: ChooseKeys, wanted: SharingWanted, *, seconds: float) -> Plan:
        """Return the plan to share or unshare keys. Public keys are left out, because every crypto user can use them.

        Raises Conflict if no private or secret key was chosen, one is not listed exactly once, or a user does not
        exist.
        """
        if scope.cluster_id is None:
            why = f"only CloudHSM shares keys between users, and {scope.replicas[0].name} names no cluster"
            raise UsageError(f"cannot {wanted.verb} keys", why, Command("token list", cluster=SAME_CLUSTER))
        replica, token, _, selected = self.use(ChangePlanning).select_keys(scope, choose, seconds)
        owner = self.connection.logins.get(replica).user.lower()
        shareable = [key for key in selected if key.identity.object_class is not ObjectClass.PUBLIC]
        if not shareable:
            for failure in self.use(ChangePlanning).owner_checks(replica, selected, seconds):
                failure.check()
            why = "every crypto user can use every public key"
            raise Conflict(
                f"cannot {wanted.verb} a public key",
                why,
                "name a private or secret key: " + Command("key list", cluster=SAME_CLUSTER),
            )
        with self.use(ClusterKeys).session(replica, seconds) as (console, session):
            users = self.connection.for_advice(console.users(), scope.cluster_id)
            listed = reports_for(session, shareable)
            reports = [single_report(key, listed) for key in shareable]
            changes = (
                (key, sharing_line(wanted.verb, key.reference, user))
                for user in wanted.users
                for key in reports
                if not is_as_wanted(key, user, shared=wanted.shared)
            )
            host_obstacles = key_change_obstacles(console, owner, changes)
        preconditions = tuple(_sharing_checks(reports, owner, wanted, users))
        clashes = LabelClashes()
        if wanted.shared and all(check.met for check in preconditions):
            clashes = self.label_clashes(scope.cluster_id, reports, wanted.users)
        steps = tuple(_sharing_step(key, user, wanted, token.inputs) for user in wanted.users for key in reports)
        if len(shareable) == 1:
            what = shareable[0].title
        else:
            what = pluralize(len(shareable), "key")
        title = f"{wanted.verb} {what} with {', '.join(wanted.users)}"
        plan = self.use(ChangePlanning).make_plan(
            title, scope, replica, steps, (*preconditions, *clashes.failures, *host_obstacles), clashes.warnings
        )
        is_redundant = all(is_as_wanted(key, user, shared=wanted.shared) for user in wanted.users for key in reports)
        return replace(plan, is_redundant=is_redundant)

    def label_clashes(self, cluster_id: str, keys: Sequence[ReportedKey], users: Sequence[str]) -> LabelClashes:
        """Return which of the users have another key with the label of one of these."""
        labels = {user: {key.label for key in keys if user not in key.shared} for user in users}
        fix = "first rename one of the two: " + Command("key rename", Blank("KEY"), Blank("NEW"), cluster=SAME_CLUSTER)
        return self.use(SharedLabels).clashes(cluster_id, labels, fix)


@dataclass(frozen=True, kw_only=True)
class _SharingChange(Action[KeyShare]):
    """Changes whether one user can use one key. Its token adds inputs."""

    impact = Impact.THROUGH_CLI
    shared: ClassVar[bool]

    sharing: ShareInputs

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        """Check the users, the keys and their labels again. A key that the plan has created is the owner's alone."""
        changes = [ShareInputs.of(step.inputs) for step in steps]
        names = tuple(dict.fromkeys(change.with_user for change in changes))
        wanted = SharingWanted(users=names, shared=self.shared, bundle=changes[0].bundle)
        references = {change.reference for change in changes if change.reference}
        replica = self.service.use(PlannedTokens).replica(self.planned.inputs, operation.plan.cluster_id)
        owner = self.service.connection.logins.get(replica).user.lower()
        with self.service.use(ClusterKeys).session(replica, seconds_left()) as (console, session):
            users = self.service.connection.for_advice(console.users(), replica.cluster_id)
            if len(references) > MOST_SEARCHES:
                reports = [report for report in session.keys()[0] if report.reference in references]
            else:
                reports = [report_by_reference(session, reference) for reference in sorted(references)]
        yield from _sharing_checks(reports, owner, wanted, users)
        if wanted.shared:
            yield from self.service.label_clashes(replica.cluster_id, reports, names).failures

    @override
    def uses(self, results: StepResults) -> Uses:
        return replace(token_uses(self.planned, results), files=(self.sharing.bundle,))

    @override
    def to_finish(self, plan: Plan) -> str:
        return REPEAT

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Share or unshare one key with one user, after collecting any approvals.

        A quorum token is valid only in its session, so the session as a whole has no time limit.
        """
        replica = self.service.use(PlannedTokens).replica(self.planned.inputs, results.get("cluster_id"))
        login = self.service.connection.logins.get(replica)
        yield f"logging in as {login.user}"
        with (
            self.service.connection.console.open(replica.cluster_id) as console,
            console.login(login, Role.CRYPTO_USER) as session,
        ):
            key = _report_for_step(session, self.sharing)
            if is_as_wanted(key, self.sharing.with_user, shared=self.shared):
                return {}
            request = ApprovalRequest(
                cluster_id=replica.cluster_id,
                service=KEY_MANAGEMENT,
                says=self.planned.says,
                asked_by=login.user,
                path=self.sharing.bundle,
                key_reference=key.reference,
            )
            needed = approvals(key.manage_quorum or 0)
            approvers = key_approvers(key, console.users())
            approval = yield from self.service.use(Approvals).collect(session, request, needed, approvers)
            change_sharing = session.share_key if self.shared else session.unshare_key
            change_sharing(key.reference, self.sharing.with_user, approval)
            with after_change(f"the sharing with {self.sharing.with_user} was changed"):
                changed_key = report_by_reference(session, key.reference)
            if not is_as_wanted(changed_key, self.sharing.with_user, shared=self.shared):
                raise Partial(self.planned.says, "the change is not on every HSM", "run the command again")
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        replica = self.service.use(PlannedTokens).replica(self.planned.inputs, results.get("cluster_id"))
        with self.service.use(ClusterKeys).session(replica, seconds_left()) as (_, session):
            key = _report_for_step(session, self.sharing)
        if is_as_wanted(key, self.sharing.with_user, shared=self.shared):
            return {}
        return None


class ShareKey(_SharingChange):
    """Shares a key with a user."""

    action = KeyAction.SHARE_KEY
    shared = True


class UnshareKey(_SharingChange):
    """Stops sharing a key with a user."""

    action = KeyAction.UNSHARE_KEY
    shared = False


def _sharing_checks(
    keys: Sequence[ReportedKey], owner: str, wanted: SharingWanted, users: Sequence[HsmUser]
) -> Iterator[Precondition]:
    for name in wanted.users:
        yield user_check(find(users, name), owner, users, shared=wanted.shared)
    for key in keys:
        yield from key_checks(key, owner, wanted, users)


def _sharing_step(key: ReportedKey, user: str, wanted: SharingWanted, token: Mapping[str, str]) -> Step:
    kind = ShareKey if wanted.shared else UnshareKey
    change = kind(sharing=ShareInputs(reference=key.reference, with_user=user, bundle=wanted.bundle))
    return replace(
        change.step(f"{wanted.verb} {key.object_class} {printable(key.label)} ({key.reference}) with {user}"),
        inputs={**token, **change.stored()},
        group=f"{wanted.verb} {key.object_class} with {user}",
        key_label=printable(key.label) or key.reference,
    )


def _report_for_step(session: CliSession, inputs: ShareInputs) -> ReportedKey:
    """Fetch the report of a step's key, normally by its key reference.

    A key that an earlier step of the same plan creates had no reference when the plan was made. It is found by its
    class, id and label (`new_identity`).
    """
    if identity := inputs.new_identity:
        return only_report(session, Key(identity=identity, key_type=""))
    return report_by_reference(session, inputs.reference)
