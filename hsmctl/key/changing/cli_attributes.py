"""Changes the attributes of a cluster's keys with cloudhsm-cli, because CloudHSM's PKCS#11 library cannot.

A key is found by its identity (class, id and label), and changed by its key reference, which is the same on every HSM.
A change is complete when cloudhsm-cli reports the new value without differences between HSMs. If the key has a quorum,
its approvers sign a bundle first.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, HsmctlError, Partial, after_change
from hsmctl.base.evidence import Grade
from hsmctl.base.polling import Wait
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import printable
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.plan import Precondition, Step
from hsmctl.cluster.approvals import ApprovalRequest, Approvals
from hsmctl.connection import Service
from hsmctl.host.rules.cli_session_commands import attribute_line
from hsmctl.host.rules.cli_word import cli_label
from hsmctl.host.rules.quorum import KEY_MANAGEMENT, approvals
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, HsmUser, Role
from hsmctl.host.session_check import key_change_obstacles
from hsmctl.key.creating.labels import check_renaming_with_cli
from hsmctl.key.finding.cli_reports import ClusterKeys, matching_reports, report_by_reference, reports_for
from hsmctl.key.rules.attribute_limits import as_on_every_hsm, change_refusals, track_attributes
from hsmctl.key.rules.change_steps import attributes_of_inputs, identity_after, value_as_text
from hsmctl.key.rules.share_checks import approval_checks, key_approvers, owner_checks
from hsmctl.key.rules.sharing import Reports
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.rules.key import Identity, Key, text
from hsmctl.token.rules.key_data import Value
from hsmctl.token.rules.key_record import key_of_inputs
from hsmctl.token.rules.replica import Replica


class ClusterAttributes(Service):
    """Changes attributes with cloudhsm-cli."""

    def add_references(
        self, replica: Replica, steps: tuple[Step, ...], bundle: str
    ) -> tuple[tuple[Step, ...], tuple[Precondition, ...]]:
        """Return the steps with each key's reference added, and the preconditions for changing the keys.

        Args:
            bundle: The file for approvals, which is added to each step's inputs; empty if none was given.
        """
        keys = [key_of_inputs(step.inputs) for step in steps]
        try:
            with self.use(ClusterKeys).session(replica, seconds_left()) as (console, session):
                listed = reports_for(session, keys)
                reports = [_key_of_step(listed, step) for step in steps]
                users: Sequence[HsmUser] = ()
                host_obstacles: tuple[Precondition, ...] = ()
                if any(report.manage_quorum for report in reports):
                    users = console.users()
                    changes = (
                        (report, attribute_line(report.reference, name.replace("_", "-"), _cli_value(name, value)))
                        for step, report in zip(steps, reports, strict=True)
                        for name, value in attributes_of_inputs(step.inputs).items()
                    )
                    host_obstacles = key_change_obstacles(console, self.connection.logins.get(replica).user, changes)
        except HsmctlError as error:
            return steps, (_cli_unavailable(replica, error, steps),)
        available = Precondition(
            what=f"cloudhsm-cli can change attributes on {replica.cluster_id}", holds=True, why=f"on {console.host}"
        )
        checks = [_changeable_precondition(key, report) for key, report in zip(keys, reports, strict=True)]
        checks = [check for check in checks if not check.holds]
        for key, step, report in zip(keys, steps, reports, strict=True):
            checks += change_refusals(as_on_every_hsm(key, report), attributes_of_inputs(step.inputs), on_cluster=True)
            checks += approval_checks(report, users, bundle)
        approval_inputs = {"bundle": bundle} if bundle else {}
        with_references = tuple(
            replace(step, inputs={**step.inputs, "reference": report.reference, **approval_inputs})
            for step, report in zip(steps, reports, strict=True)
        )
        ownership_failures = owner_checks(reports, self.connection.logins.get(replica).user.lower())
        return with_references, (available, *ownership_failures, *checks, *host_obstacles)

    def is_set(self, replica: Replica, reference: str, wanted: Mapping[str, Value]) -> bool:
        """Return whether cloudhsm-cli reports these values of a key for every HSM."""
        with self.use(ClusterKeys).session(replica, seconds_left()) as (_, session):
            report = report_by_reference(session, reference)
        key = as_key(report)
        has_flags = all((name in key.attributes) is value for name, value in wanted.items() if isinstance(value, bool))
        return has_flags and identity_after(key.identity, wanted) == key.identity and not _differing(report, wanted)

    def set(
        self,
        replica: Replica,
        reference: str,
        identity: Identity,
        wanted: Mapping[str, Value],
        bundle: str,
        *,
        checks_label: bool,
    ) -> Wait[None]:
        """Set attributes of one key on every HSM, and check the result.

        Raises Conflict if `checks_label` is set, and an unrelated key has taken the new label meanwhile.

        Raises Partial if an HSM still has another value.

        Raises DeviceError if the cluster refused the change.

        Args:
            bundle: The file for approvals; empty if the key needs none.
        """
        if bundle:
            yield from self._set_with_approvals(replica, reference, identity, wanted, bundle, checks_label=checks_label)
        with self.use(ClusterKeys).session(replica, seconds_left()) as (_, session):
            if not bundle:
                if checks_label:
                    check_renaming_with_cli(session, replica, reference, identity_after(identity, wanted))
                with track_attributes(identity) as done:
                    for name, value in wanted.items():
                        session.set_attribute(reference, name.replace("_", "-"), _cli_value(name, value))
                        done.append(name)
            with after_change(f"{identity} was changed"):
                reports = session.keys({"key-reference": reference})[0]
            if differing := _differing(reports[0], wanted) if reports else str(identity):
                what = f"{differing} of {reference}"
                raise Partial(
                    what,
                    "the new value is not on every HSM",
                    Command("sync check", cluster=SAME_CLUSTER, options={"--via": "login"}),
                )

    def _set_with_approvals(
        self,
        replica: Replica,
        reference: str,
        identity: Identity,
        wanted: Mapping[str, Value],
        bundle: str,
        *,
        checks_label: bool,
    ) -> Wait[None]:
        """Set each attribute with its own quorum token.

        All of this happens in one session without a time limit, because quorum tokens expire with their session.
        """
        login = self.connection.logins.get(replica)
        with (
            self.connection.console.open(replica.cluster_id) as console,
            console.login(login, Role.CRYPTO_USER) as session,
            track_attributes(identity) as done,
        ):
            if checks_label:
                check_renaming_with_cli(session, replica, reference, identity_after(identity, wanted))
            key = report_by_reference(session, reference)
            needed = approvals(key.manage_quorum or 0)
            approvers = key_approvers(key, console.users())
            for name, value in wanted.items():
                request = ApprovalRequest(
                    cluster_id=replica.cluster_id,
                    service=KEY_MANAGEMENT,
                    says=f"set {name} of {printable(key.label)} ({reference}) to {value_as_text(name, value)}",
                    asked_by=login.user,
                    path=bundle,
                    key_reference=reference,
                )
                approval = yield from self.use(Approvals).collect(session, request, needed, approvers)
                if checks_label:
                    check_renaming_with_cli(session, replica, reference, identity_after(identity, wanted))
                session.set_attribute(reference, name.replace("_", "-"), _cli_value(name, value), approval)
                done.append(name)


def _differing(report: ReportedKey, wanted: Mapping[str, Value]) -> str:
    """Name those of the `wanted` attributes about which the HSMs disagree."""
    return ", ".join(name for name in report.differing if name.replace("-", "_") in wanted)


def _cli_value(name: str, value: Value) -> str:
    """Return a value in the form that cloudhsm-cli expects.

    Raises:
        UsageError: As in `cli_label`.
    """
    if name == "label" and isinstance(value, bytes):
        return cli_label(value)
    return value_as_text(name, value)


def _key_of_step(listed: Reports, step: Step) -> ReportedKey:
    """Return the report of the key that a step changes.

    Several indistinguishable keys are accepted only for a new label; the first one is then renamed.
    """
    key = key_of_inputs(step.inputs)
    reports = listed.get(key.identity, ())
    candidates = matching_reports(key, listed)
    if len(candidates) == 1 or (candidates and "label" in attributes_of_inputs(step.inputs)):
        return candidates[0]
    raise Conflict(
        f"{key.identity}",
        f"cloudhsm-cli lists {len(reports)} keys with its class, id and label",
        Command("key list", cluster=SAME_CLUSTER),
    )


def _changeable_precondition(key: Key, reported: ReportedKey) -> Precondition:
    """Return the precondition that every HSM has the key and that all agree on its management quorum.

    `manage_quorum`, the number of approvals that a change needs, is None if the HSMs disagree. `group` is the failure
    without the key's name, so that a long plan can show it once for many keys.
    """
    holds = True
    why = ""
    fix = ""
    group = ""
    if reported.coverage != FULL:
        holds = False
        why = f"its coverage is {reported.coverage}"
        group = "not on every HSM"
        fix = Command("sync check", cluster=SAME_CLUSTER, options={"--via": "login"})
    elif reported.manage_quorum is None:
        why = "the HSMs disagree about whether changing it needs approvals"
        fix = Command("sync check", cluster=SAME_CLUSTER, options={"--via": "login"})
        group = "the HSMs disagree about the quorum"
        holds = False
    what = f"{key.title} can be changed by its owner"
    return Precondition(
        what=what,
        problem=f"cannot change {key.title}",
        holds=holds,
        grade=Grade.REPORTED,
        why=why,
        fix=fix,
        group=group,
        key_label=str(key.identity),
    )


def _cli_unavailable(replica: Replica, error: HsmctlError, steps: Sequence[Step]) -> Precondition:
    """Return the failed precondition if cloudhsm-cli cannot be used, with the commands to type instead."""
    commands = [_manual_commands(step) for step in steps[:3]]
    if len(steps) > 3:
        commands.append("…")
    return Precondition(
        what=f"cloudhsm-cli can change attributes on {replica.cluster_id}",
        problem=f"cannot change key attributes on {replica.cluster_id}",
        holds=False,
        why=f"CloudHSM's PKCS#11 library cannot change attributes, and {error.what}: {error.why}",
        fix="on a client host: " + "; ".join(commands),
    )


def _manual_commands(step: Step) -> str:
    """Return the cloudhsm-cli commands for the same change."""
    key = key_of_inputs(step.inputs)
    wanted = attributes_of_inputs(step.inputs)
    key_filter = t"attr.label={text(key.identity.label)} attr.class={key.identity.object_class}"
    if key.reference:
        key_filter = t"key-reference={key.reference}"
    command = t"cloudhsm-cli key set-attribute --filter {key_filter}"
    return "; ".join(
        shell_line(t"{command} --name {name.replace('_', '-')} --value {value_as_text(name, value)}")
        for name, value in wanted.items()
    )
