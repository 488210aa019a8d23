"""Plans and runs `key set KEY trusted=…` on a cluster, where only an admin can change that attribute.

A trusted key may wrap keys that have `wrap_with_trusted` (user guide, trusted keys). The crypto user finds the key and
checks the result with cloudhsm-cli. The admin's session only names the key reference, because AWS does not say which
attributes of a key an admin can read.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import override

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, Partial, after_change
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import printable
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.action import Action
from hsmctl.change.rules.impact import REPEAT, Impact
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.change_preconditions import admin_uses
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.quorum import approvals
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, Role
from hsmctl.host.session_check import change_obstacles
from hsmctl.key.admin_login.admins import Admins
from hsmctl.key.changing.planning import ChangePlanning, ChangeScope, ChooseKeys
from hsmctl.key.finding.cli_reports import ClusterKeys, report_by_reference
from hsmctl.key.planned_tokens import PlannedTokens, token_uses
from hsmctl.key.rules.change_steps import KeyAction
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.rules.key import Key

TRUSTED = "trusted"
_SYNC_CHECK = Command("sync check", cluster=SAME_CLUSTER, options={"--via": "login"})


class KeyTrust(Service):
    """Plans and runs `key set KEY trusted=…` for a cluster.

    `scope.replicas` are the cluster's tokens or HSMs to try in turn, and `seconds` is the time limit for each reading
    of the key while the plan is made.
    """

    def plan(
        self, scope: ChangeScope, choose: ChooseKeys, access: AdminAccess, *, is_trusted: bool, seconds: float
    ) -> Plan:
        """Plan to set `trusted` of one key as the admin of `access`.

        If hsmctl cannot run an admin's session on that host, the refusal shows the command to type by hand.

        Args:
            choose: Selects the key from the objects found on the token. Only its first result is changed.
        """
        changes = self.use(ChangePlanning)
        replica, token, _keys, (key, *_) = changes.select_keys(scope, choose, seconds)
        (report,) = self.use(ClusterKeys).reports(replica, [key], seconds)
        if report is None:
            why = "cloudhsm-cli lists no key with its class, id and label, or several"
            raise Conflict(f"cannot change {key.title}", why, Command("key list", cluster=SAME_CLUSTER))
        trust = TrustKey(access=access, reference=report.reference, value=str(is_trusted).lower())
        manual_command = (
            f"key set-attribute --filter key-reference={trust.reference} --name {TRUSTED} --value {trust.value}"
        )
        with self.connection.console.open(access.cluster_id, access.host) as console:
            login_obstacles = change_obstacles(console, access.admin, Role.ADMIN, [manual_command])
            login_obstacles += self.use(Admins).login_obstacles(access, console.users())
        says = f"set trusted {trust.value} of {key.identity.object_class} {key.title}, as {access.admin}"
        step = replace(trust.step(says), inputs={**token.inputs, **trust.stored()})
        preconditions = (*_key_obstacles(key, report, is_trusted=is_trusted), *login_obstacles)
        warnings = tuple(_trust_warnings(key, is_trusted=is_trusted))
        return changes.make_plan(f"change {key.title}", scope, replica, (step,), preconditions, warnings)


@dataclass(frozen=True, kw_only=True)
class TrustKey(Action[Service]):
    """Sets `trusted` of one key as an admin. The key's token adds inputs."""

    action = KeyAction.TRUST_KEY
    impact = Impact.THROUGH_CLI
    is_repeatable = True

    access: AdminAccess
    reference: str
    value: str
    """`true` or `false`."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        replica = self.service.use(PlannedTokens).replica(self.planned.inputs, operation.plan.cluster_id)
        with self.service.use(ClusterKeys).session(replica, seconds_left()) as (_console, session):
            report = report_by_reference(session, self.reference)
        return _key_obstacles(as_key(report), report, is_trusted=self.value == "true")

    @override
    def uses(self, results: StepResults) -> Uses:
        """Return the settings that the step depends on: those of the admin and those of the key's token."""
        for_admin = admin_uses(self.planned, results)
        for_token = token_uses(self.planned, results)
        return replace(
            for_admin,
            clients=(*for_admin.clients, *for_token.clients),
            tokens=(*for_admin.tokens, *for_token.tokens),
            settings=for_token.settings,
        )

    @override
    def secrets(self, operation: Operation) -> Iterable[StepSecret]:
        return self.service.use(Admins).login_secrets(self.access)

    @override
    def to_finish(self, plan: Plan) -> str:
        return REPEAT

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Set the attribute, and read it back as the crypto user.

        Raises:
            Partial: an HSM still has the other value.
        """
        replica = self.service.use(PlannedTokens).replica(self.planned.inputs, results.get("cluster_id"))
        # Log in as the step's admin and run the command; None means that no quorum of admins has to approve it.
        yield from self.service.use(Admins).act(
            self.planned, None, lambda session, _: session.set_attribute(self.reference, TRUSTED, self.value)
        )
        with (
            after_change(f"{self.reference} was changed"),
            self.service.use(ClusterKeys).session(replica, seconds_left()) as (_console, session),
        ):
            report = report_by_reference(session, self.reference)
        if str(report.attributes.get(TRUSTED)).lower() != self.value or TRUSTED in report.differing:
            raise Partial(f"trusted of {printable(report.label)}", "the new value is not on every HSM", _SYNC_CHECK)
        return {}


def _key_obstacles(key: Key, report: ReportedKey, *, is_trusted: bool) -> Iterator[Precondition]:
    """Yield failed or unknown preconditions about the key itself.

    The plan fails if the key is not on every HSM (its `coverage` is not `FULL`), or if a key that is to be trusted can
    neither wrap nor unwrap. A manage quorum of 2 or more gives an unknown result, with which the plan may go on.
    """
    obstacle = Precondition(what=f"an admin can change {key.title}", problem=f"cannot change {key.title}", holds=False)
    if report.coverage != FULL:
        yield replace(obstacle, why=f"its coverage is {report.coverage}", fix=_SYNC_CHECK)
    if is_trusted and not key.attributes & {"wrap", "unwrap"}:
        generate = Command(
            "key generate", "AES", cluster=SAME_CLUSTER, options={"--for": "kek", "--label": Blank("NEW")}
        )
        fix = "name a wrapping key, or create one: " + generate
        yield replace(obstacle, why="it can neither wrap nor unwrap, so trusting it has no effect", fix=fix)
    if approvals(report.manage_quorum or 0):
        why = "changing it needs the approval of crypto users, which an admin cannot request"
        yield replace(obstacle, holds=True, unknown=True, why=why)


def _trust_warnings(key: Key, *, is_trusted: bool) -> Iterator[str]:
    """Yield a warning about the consequences.

    KY-04 is the id of the `key lint` rule against extractable trusted keys.
    """
    if not is_trusted:
        yield "after this change, it can no longer wrap keys that have wrap_with_trusted=true"
    elif "extractable" in key.attributes:
        yield f"{key.title} is extractable, so a copy of it can unwrap every key that it wraps (KY-04)"
