"""The one place that decides which step is due, for a finding, a failed HSM and a hold.

Steps are derived whenever they are shown, so none is stored as done. They buy at most one HSM for a faulty one, never
waive a last copy, and end with AWS Support where neither helps.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.command import Blank, Command, OptionValue
from hsmctl.base.fix import Fix
from hsmctl.base.settings.hints import ClusterSection
from hsmctl.base.text_format import brief, counted, printable
from hsmctl.change.rules.interlock import LAST_COPY_WAIVER
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.host.rules.user import KMS_USER, Trouble
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import past_probes
from hsmctl.state.rules.observation import RECENT, Topic
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    KEY_METRIC,
    LASTING_GAP,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
    NextStep,
    StepAction,
    some_hsms,
)
from hsmctl.sync.rules.evidence.key_location import LOST, MISSING
from hsmctl.sync.rules.evidence.observed import FAILED_PROOF, MOST_DETAILED
from hsmctl.sync.rules.situation import Purchase, Situation
from hsmctl.sync.rules.unlisted_owners import hsms_that_missed_keys, owner_names

Steps = tuple[NextStep, ...]

_CHANGES_OF_HSMS = frozenset({"hsm add", "hsm remove", "hsm replace", "cluster scale"})
_LONGEST_CREATION = timedelta(hours=1)
ATTACH_EVIDENCE = "Attach the evidence, in which names are redacted."
_KEEP_LOCKED = "Keep the user locked"
_COPIES = "AWS copies keys in the background."
_ONE_IS_ENOUGH = "An HSM was added for this already, and that did not repair it."


def with_next_steps(findings: Sequence[CoverageFinding], situation: Situation) -> tuple[CoverageFinding, ...]:
    """Return the findings with their steps: done ones, the one that is due or the sides of a choice, and later ones."""
    by_kind: dict[object, Steps] = {}
    advised = []
    for number, finding in enumerate(findings):
        kind = finding.kind, finding.cause, finding.hsms
        if number < MOST_DETAILED or finding.cause not in (MISSING, LOST) or kind not in by_kind:
            by_kind[kind] = _steps(finding, situation)
        advised.append(replace(finding, steps=by_kind[kind]))
    # Between the release of a hold and the removal that it was released for, no new hold is advised.
    all_steps = (changing_cluster_steps(situation), *(finding.steps for finding in advised))
    if removal := next((steps for steps in all_steps if "hsm remove" in _due_verbs(steps)), None):
        advised = [
            replace(finding, steps=removal) if "sync hold set" in _due_verbs(finding.steps) else finding
            for finding in advised
        ]
    if situation.interrupted:
        advised = [replace(finding, steps=with_resumption(finding.steps, situation)) for finding in advised]
    return tuple(advised)


def with_resumption(steps: Steps, situation: Situation) -> Steps:
    """Put the resumption of an interrupted operation before a due change of HSMs, which it would block."""
    blocked = next((step for step in steps if _CHANGES_OF_HSMS.intersection(_due_verbs((step,)))), None)
    if blocked is None or not situation.interrupted:
        return steps
    command = Command("operation resume", situation.interrupted[0], cluster=None)
    resume = NextStep(StepAction.REPAIR, "Resume the operation", "It blocks other changes.", command, due=True)
    position = steps.index(blocked)
    waiting = [replace(step, due=False) for step in steps]
    return (*waiting[:position], resume, *waiting[position:])


def _due_verbs(steps: Steps) -> list[str]:
    return [step.command.verb for step in steps if step.due and isinstance(step.command, Command)]


def _steps(finding: CoverageFinding, situation: Situation) -> Steps:
    hsm = next((hsm for hsm in situation.cluster.hsms if hsm.hsm_id == finding.name), None)
    if hsm and finding.kind is EvidenceKind.HSM:
        return failed_hsm_steps(hsm, situation)
    if hsm and finding.kind is EvidenceKind.CONNECTION:
        return (moving_hsm_step(hsm, situation),)
    if finding.cause == COPYING:
        made_at = finding.made_after or finding.since or situation.now
        return _mark_due(_check_at(made_at + SETTLED, situation, _COPIES))
    is_cut_off = finding.kind is EvidenceKind.CONNECTION and finding.source is not EvidenceLevel.CONTROL
    if is_cut_off and not finding.listed_by and situation.failed_hsms and len(situation.remaining(())) < 2:
        return changing_cluster_steps(situation)
    if isinstance(finding.repair, Command) and finding.repair.verb == "net probe":
        return (unconnected_step(str(finding.repair.options["--client"]), finding.repair, situation),)
    own_steps = finding.steps
    is_wrong = finding.severity in (EvidenceSeverity.DRIFT, EvidenceSeverity.ATTRIBUTES)
    if (
        finding.kind is EvidenceKind.KEY
        and is_wrong
        and all(step.action is not StepAction.REPAIR for step in own_steps)
    ):
        if finding.cause in (MISSING, LOST):
            return _MissingKey(finding, situation).steps()
        return _differing_key_steps(finding, situation)
    if finding.name == KEY_METRIC and finding.cause == LASTING_GAP and _were_keys_checked_since(finding, situation):
        return _MissingKey(finding, situation).steps()
    if finding.troubles == (Trouble.LOCKED,) and own_steps:
        own_steps = (*(step for step in own_steps if step.title != _KEEP_LOCKED), *_retirement(finding.name, situation))
    if not own_steps and finding.repair:
        fix = Fix.of_hint(finding.repair)
        own_steps = (NextStep(StepAction.REPAIR, "", fix.says, fix.command),)
    return _mark_due(*own_steps or (_check_at(situation.now + SETTLED, situation),))


def _retirement(user: str, situation: Situation) -> Steps:
    """Return the alternative to unlocking a user, unless the context or KMS logs in as that user."""
    if situation.section is None or user.lower() in (KMS_USER, *map(str.lower, situation.checked_users)):
        return ()
    command = situation.section.command({"retired_users": user}, add=True)
    return (NextStep(StepAction.REPAIR, _KEEP_LOCKED, "Only if the user is retired.", command),)


def _mark_due(*steps: NextStep) -> Steps:
    """Mark the first open step as due; if it is a repair, all repairs, since the operator knows the right value."""
    first = next(step for step in steps if not step.done)
    is_choice = first.action is StepAction.REPAIR
    return tuple(replace(step, due=step is first or (is_choice and step.action is first.action)) for step in steps)


def _were_keys_checked_since(gap: CoverageFinding, situation: Situation) -> bool:
    return any(look.has_checked_keys and look.at >= (gap.since or situation.now) for look in situation.observations)


def _differing_key_steps(finding: CoverageFinding, situation: Situation) -> Steps:
    """Return the steps for a key that hsmctl does not repair, because that would change the key itself."""
    if finding.severity is EvidenceSeverity.ATTRIBUTES and finding.hsms and not finding.clues:
        return _mark_due(_check(situation, "Find out which attribute differs", {"--via": "login"}))
    return _mark_due(
        _hold(finding, situation),
        _support(situation, "hsmctl cannot tell which HSM is right."),
        _check(situation, "Check again", {"--deep": finding.cause == FAILED_PROOF}),
    )


class _MissingKey:
    """The steps for a key that an HSM lacks. One that no check lists, as another user's, shows only in the counts."""

    def __init__(self, finding: CoverageFinding, situation: Situation) -> None:
        self._finding = finding
        self._situation = situation
        self._is_listed = finding.kind is EvidenceKind.KEY
        self._since = finding.since or situation.now
        self._faulty = finding.hsms
        self._remaining = situation.remaining(self._faulty)
        self._halves = [
            problem
            for problem in situation.problems
            if problem.finding.key and problem.finding.name == finding.name and problem.finding.is_partial
        ]
        self._purchases = list(filter(self._is_for_this, situation.actions.purchases))
        present_ids = {hsm.hsm_id for hsm in situation.cluster.hsms}
        self._first_ids = {*finding.first_hsms} or present_ids - {purchase.hsm_id for purchase in self._purchases}
        self._joined_ids = present_ids - self._first_ids

    def steps(self) -> Steps:
        """Return the steps as they stand now."""
        situation = self._situation
        hold = _hold(self._finding, situation)
        wait = self._wait()
        if changing := changing_cluster_steps(situation):
            leaving_ids = {hsm.hsm_id for hsm in situation.cluster.hsms if hsm.state is HsmState.DELETE_IN_PROGRESS}
            is_too_late = bool(leaving_ids.intersection(self._faulty))
            return _mark_due(replace(hold, done=hold.done or is_too_late), *changing)
        verify = _read_each_hsm(situation, "Check that the new HSM has the key")
        if not self._is_listed:
            verify = _check(situation, "After 15 minutes, check that the new HSM is not behind")
        if self._joined_ids.intersection(self._faulty):
            if self._is_listed and not self._obstacle():
                return _mark_due(hold, wait, verify)
            why = "The new HSM lacks the key too, and is billed until you remove it."
            return _mark_due(hold, wait, _support(situation, why))
        if not self._faulty:
            return self._locating_steps(hold, wait)
        add = _add(situation, self._faulty, "AWS does not prescribe this.")
        removal = _removal(situation, self._faulty, "it lacks a key")
        if self._has_replacement():
            joined_zones = [hsm.zone for hsm in situation.cluster.hsms if hsm.hsm_id in self._joined_ids]
            added = replace(add, title=addition_title(joined_zones), done=True)
            if added.title != add.title:  # it was not done by the advised command
                added = replace(added, command="")
            return self._after_purchase(hold, (wait, added), verify, removal)
        if len(self._purchases) >= max(1, len(self._first_ids - {hsm.hsm_id for hsm in self._remaining})):
            return _mark_due(hold, wait, _support(situation, _ONE_IS_ENOUGH))
        if situation.copies_at_risk(self._faulty):
            return self._locating_steps(hold, wait)
        if situation.unlisted_owners:
            return self._steps_beside_unlisted_owners(hold, wait, add)
        return _with_choice(
            hold, wait, _support(situation), add, verify, *(replace(step, done=False) for step in removal)
        )

    def _steps_beside_unlisted_owners(self, hold: NextStep, wait: NextStep, add: NextStep) -> Steps:
        """Offer to have every key listed before an HSM is bought, because the removal would be refused."""
        situation = self._situation
        first_choice = _listing_step(situation, self._faulty)
        cost = _cost(situation, len(self._faulty))
        says = f"Then only {LAST_COPY_WAIVER} removes {some_hsms(self._faulty)}. {cost}"
        return _with_choice(hold, wait, first_choice, replace(add, says=says))

    def _locating_steps(self, hold: NextStep, wait: NextStep) -> Steps:
        """Return the steps while the faulty HSM is unknown. They buy no HSM, since the removal would be refused."""
        situation = self._situation
        if obstacle := self._obstacle():
            return _mark_due(hold, wait, _support(situation, obstacle))
        read = _read_each_hsm(situation, "Read each HSM")
        read = replace(read, says="The one that lacks the key can then be replaced.")
        return _with_choice(hold, wait, _support(situation), read)

    def _after_purchase(self, hold: NextStep, earlier: Steps, verify: NextStep, removal: Steps) -> Steps:
        situation = self._situation
        counted_at = max((purchase.ended for purchase in self._purchases), default=self._since) + SETTLED
        if self._is_shown(counted_at) and not situation.copies_at_risk(self._faulty):
            if situation.unlisted_owners:
                return _mark_due(hold, *earlier, replace(verify, done=True), _listing_step(situation, self._faulty))
            return _mark_due(replace(hold, done=True), *earlier, replace(verify, done=True), *removal)
        obstacle = self._obstacle()
        if (situation.reading_failure or not self._is_listed) and self._seen_at() < counted_at:
            verify = _check_at(counted_at, situation, "The counts can then show whether the new HSM has the key.")
        elif obstacle or not self._is_listed:
            return _mark_due(hold, *earlier, _support(situation, obstacle or _ONE_IS_ENOUGH))
        return _mark_due(hold, *earlier, verify, *(replace(step, done=False) for step in removal))

    def _wait(self) -> NextStep:
        copied_at = self._since + SETTLED
        step = _check_at(copied_at, self._situation, _COPIES)
        if self._seen_at() >= copied_at or self._joined_ids or self._purchases:
            return replace(step, action=StepAction.WAIT, title="Wait 15 minutes", done=True)
        return step

    def _seen_at(self) -> datetime:
        """Return when a check last looked for the key."""
        if not self._is_listed:
            return max(look.at for look in self._situation.observations if look.has_checked_keys)
        return max((problem.found_in.at for problem in self._halves), default=self._situation.now)

    def _is_for_this(self, purchase: Purchase) -> bool:
        situation = self._situation
        if self._finding.first_hsms:
            return purchase.began >= self._since and purchase.hsm_id not in self._finding.first_hsms
        # Counts are read for an hour only, so their gap can be older than it seems.
        if not {*purchase.beside} & {*self._faulty}:
            return False
        began = min(self._since, situation.hold.set_at) if situation.hold else self._since
        return purchase.began >= began or situation.has_spare(self._faulty)

    def _has_replacement(self) -> bool:
        has_old_size = len(self._remaining) >= len(self._first_ids)
        return bool(self._joined_ids) and (has_old_size or self._situation.has_spare(self._faulty))

    def _is_shown(self, counted_at: datetime) -> bool:
        """Return whether every HSM that would remain has the key."""
        situation = self._situation
        if not self._is_listed:
            return situation.now >= counted_at and all(situation.key_counts.get(hsm.hsm_id) for hsm in self._remaining)
        return bool(self._halves) and all(
            situation.is_shown_on(problem, [hsm], self._faulty) for problem in self._halves for hsm in self._remaining
        )

    def _obstacle(self) -> str:
        """Return why another reading of each HSM would not help; empty if it may."""
        situation = self._situation
        if situation.reading_failure:
            return f"Neither the counts nor a reading of each HSM can show the key ({situation.reading_failure})."
        if situation.was_read_since(self._since, self._halves):
            return "The HSM that lacks the key may hold the last copy of another key or user."
        return ""


def _with_choice(hold: NextStep, wait: NextStep, support: NextStep, other_side: NextStep, *later: NextStep) -> Steps:
    due = hold.done and wait.done
    return *_mark_due(hold, wait, support), replace(other_side, due=due), *later


def changing_cluster_steps(situation: Situation) -> Steps:
    """Return the open steps of an HSM that comes, goes or has failed; until they are done, no other HSM is replaced."""
    for hsm in situation.cluster.hsms:
        if not hsm.state.settled:
            return (moving_hsm_step(hsm, situation),)
    for hsm in situation.failed_hsms:
        return tuple(step for step in failed_hsm_steps(hsm, situation) if not step.done)
    return ()


def unconnected_step(host: str, probe: str, situation: Situation) -> NextStep:
    """Return the step for a host that has the addresses of HSMs and does not connect to them."""
    recent = [past for past in past_probes(situation.observations) if situation.now - past.at <= SETTLED]
    reached_ids = {past.hsm_id for past in recent if past.client == host and past.verdict is NetVerdict.REACHABLE}
    if not reached_ids.issuperset(hsm.hsm_id for hsm in situation.cluster.active_hsms):
        return NextStep(StepAction.REPAIR, "Test the path to each HSM", "", probe, due=True)
    why = (
        f"Every path from {host} was open when last tested, so an HSM may have a wrong certificate "
        "or require one of the client."
    )
    return replace(_support(situation, why), due=True)


def size_steps(situation: Situation, size: IntendedSize, section: ClusterSection) -> Steps:
    """Return the choice for a cluster with too few HSMs or AZs: to grow, or to state that its size is intended."""
    growth = growth_step(situation, size)
    if not (size.hsms or situation.cluster.active_hsms):  # that is stated already
        return (growth,)
    command = section.command(size.lowered_settings(situation.cluster))
    return growth, NextStep(StepAction.REPLACE, "Or state that this size is intended", "", command, due=True)


def growth_step(situation: Situation, size: IntendedSize) -> NextStep:
    """Return the step towards this size. It removes no HSM, however many an AZ has."""
    cluster = situation.cluster
    options: dict[str, OptionValue] = {"--update-clients": situation.has_client_hosts}
    used_zones = cluster.active_zones
    if len(cluster.active_hsms) < max(size.hsms, 1):
        command = Command("hsm add", cluster=cluster.cluster_id, options=options)
        return NextStep(StepAction.REPLACE, "Add an HSM", "It is billed by the hour.", command, due=True)
    if len(cluster.subnets) < size.zones:
        says = (
            f"The cluster has {counted(len(cluster.subnets), 'subnet')} and none can be added, so only a restore to a "
            "new cluster reaches another AZ; see hsmctl help recovery"
        )
        return NextStep(StepAction.REPLACE, "", says, due=True)
    new_zones = tuple(sorted(cluster.subnets.keys() - used_zones))[: size.zones - len(used_zones)]
    command = Command("hsm add", cluster=cluster.cluster_id, options={"--zone": new_zones, **options})
    return NextStep(StepAction.REPAIR, addition_title(new_zones), "HSMs are billed by the hour.", command, due=True)


def moving_hsm_step(hsm: Hsm, situation: Situation) -> NextStep:
    """Return the step for an HSM that is being created or deleted."""
    order_times = [purchase.began for purchase in situation.actions.purchases if purchase.hsm_id == hsm.hsm_id]
    if hsm.state is HsmState.CREATE_IN_PROGRESS and any(situation.now - at >= _LONGEST_CREATION for at in order_times):
        says = f"{hsm.hsm_id} was ordered more than an hour ago, and is still being created."
        return NextStep(StepAction.EVIDENCE, "Ask AWS Support", says, due=True)
    command = Command("hsm wait", cluster=situation.cluster.cluster_id)
    return NextStep(StepAction.WAIT, f"Wait until AWS has finished with {hsm.hsm_id}", "", command, due=True)


def failed_hsm_steps(hsm: Hsm, situation: Situation) -> Steps:
    """Return the steps for an HSM that is degraded or unhealthy.

    `hsm replace` would be refused: it checks the keys first, and they cannot be listed without two working HSMs.
    """
    leaving = (hsm.hsm_id,)
    if moving := next((other for other in situation.cluster.hsms if not other.state.settled), None):
        return (moving_hsm_step(moving, situation),)
    if hsm.creation_failed:
        if situation.hold:
            return _mark_due(_support(situation, f"{hsm.hsm_id} could not be created, and the hold keeps it there."))
        remove = Command("hsm remove", hsm.hsm_id, cluster=situation.cluster.cluster_id)
        return _mark_due(NextStep(StepAction.REPLACE, f"Remove {hsm.hsm_id}", "It holds no keys.", remove))
    add = _add(situation, leaving, "AWS may do that itself.")
    remaining = situation.remaining(leaving)
    remaining_ids = {other.hsm_id for other in remaining}
    bought_ids = replacements(hsm, situation)
    has_enough_hsms = len(remaining) >= 2 or len(situation.failed_hsms) == 1
    is_replaced = has_enough_hsms and bool(bought_ids & remaining_ids)
    add = replace(add, done=is_replaced or situation.has_spare(leaving))
    if bought_ids and not add.done:
        return _mark_due(_support(situation, _ONE_IS_ENOUGH))
    is_checked = add.done and situation.were_checked(remaining)
    check = replace(_check(situation, "Check the keys of the other HSMs"), done=is_checked)
    keys_at_risk = [risk for risk in situation.copies_at_risk(leaving) if risk.finding.subject.topic is Topic.KEYS]
    if keys_at_risk or situation.counts_most_keys(leaving):
        why = f"{hsm.hsm_id} may hold the last copy of a key, so do not remove it."
        return _mark_due(add, check, _support(situation, why))
    if situation.unlisted_owners and hsm.hsm_id in hsms_that_missed_keys(situation.problems):
        return _mark_due(add, check, _listing_step(situation, leaving))
    release, *removal = _removal(situation, leaving, "it has failed")
    return _mark_due(add, check, *([release] if situation.hold else []), *removal)


def replacements(failed: Hsm, situation: Situation) -> set[str]:
    """Return the ids of the HSMs that were ordered for one that had failed."""
    return {purchase.hsm_id for purchase in situation.actions.purchases if _replaces(purchase, failed, situation)}


def _replaces(purchase: Purchase, failed: Hsm, situation: Situation) -> bool:
    """Return whether an HSM was ordered beside one that had failed, or is itself a replacement that failed at once."""
    is_recent = situation.now - purchase.began <= RECENT
    return purchase.despite_failure and is_recent and failed.hsm_id in (purchase.hsm_id, *purchase.beside)


def hold_step(situation: Situation, key_steps: Sequence[Steps]) -> NextStep:
    """Return the step for a hold; `key_steps` are those of each problem with keys."""
    for steps in key_steps:
        if "sync hold release" in _due_verbs(steps):
            return next(step for step in steps if step.due)
    if key_steps:
        return NextStep(StepAction.WAIT, "", "Keep the hold until the keys are known to be in order.", due=True)
    check = situation.last_check
    has_passed = (
        check and situation.hold and check.passed and check.has_checked_keys and check.at >= situation.hold.set_at
    )
    if situation.actions.is_hold_for_keys and not has_passed:
        return replace(_check(situation, "Check the keys before you release the hold"), due=True)
    return replace(_release(situation, "a check has passed"), due=True)


def _hold(finding: CoverageFinding, situation: Situation) -> NextStep:
    reason = "an HSM has fewer keys"
    if finding.kind is EvidenceKind.KEY:
        reason = f"key {printable(brief(finding.name))} differs between HSMs"
    command = Command("sync hold set", cluster=situation.cluster.cluster_id, options={"--reason": reason})
    says = "Sets a hold: hsmctl will not remove HSMs or keys from this cluster."
    return NextStep(StepAction.HOLD, "Block deletions", says, command, done=situation.hold is not None)


def _release(situation: Situation, reason: str) -> NextStep:
    hold = situation.hold
    says = ""
    if hold and not situation.actions.is_hold_for_keys:
        says = f"Only if {hold.set_by}, who set it, no longer needs it."
        reason = Blank("REASON")
    command = Command("sync hold release", cluster=situation.cluster.cluster_id, options={"--reason": reason})
    return NextStep(StepAction.RELEASE, "Release the hold", says, command, done=hold is None)


def _check(situation: Situation, title: str, options: dict[str, OptionValue] | None = None) -> NextStep:
    command = Command("sync check", cluster=situation.cluster.cluster_id, options=options)
    return NextStep(StepAction.CHECK, title, "", command)


def _check_at(moment: datetime, situation: Situation, says: str = "") -> NextStep:
    step = replace(_check(situation, "Check again"), says=says)
    if moment <= situation.now:
        return step
    next_minute = (moment + timedelta(seconds=59)).astimezone(UTC)
    return replace(step, action=StepAction.WAIT, title=f"Check again at {next_minute:%H:%M} UTC")


def _read_each_hsm(situation: Situation, title: str) -> NextStep:
    return replace(_check(situation, title, {"--via": "each-hsm"}), action=StepAction.REPLACE)


def _support(situation: Situation, why: str = "") -> NextStep:
    command = Command("sync evidence", cluster=situation.cluster.cluster_id, options={"--out": "case.json"})
    says = f"{why} {ATTACH_EVIDENCE}".strip()
    return NextStep(StepAction.EVIDENCE, "Ask AWS Support", says, command)


def _listing_step(situation: Situation, faulty: Sequence[str]) -> NextStep:
    """Return the step for HSMs that have missed a key, while the keys of some users are unknown."""
    owners = owner_names(situation.unlisted_owners)
    risk = f"{some_hsms(faulty)} may hold the last copy of a key of {owners}"
    if not situation.password_command:
        return _support(situation, f"{risk}, so only {LAST_COPY_WAIVER} removes it.")
    return NextStep(
        StepAction.REPLACE, "Store the missing password, and check again", f"{risk}.", situation.password_command
    )


def _cost(situation: Situation, hsm_count: int) -> str:
    if situation.price_per_hour is None:
        return "Both are billed until you remove the old."
    return f"It costs {hsm_count * situation.price_per_hour:.2f} USD more per hour until you remove the old."


def _add(situation: Situation, faulty: Collection[str], caveat: str) -> NextStep:
    zones = tuple(hsm.zone for hsm in situation.cluster.hsms if hsm.hsm_id in faulty)
    names = some_hsms(tuple(faulty))
    options: dict[str, OptionValue] = {
        "--zone": zones,
        "--allow-degraded": f"replacing {names}" if situation.failed_hsms else "",
        "--update-clients": situation.has_client_hosts,
    }
    cost = _cost(situation, len(zones))
    command = Command("hsm add", cluster=situation.cluster.cluster_id, options=options)
    return NextStep(StepAction.REPLACE, addition_title(zones), f"It replaces {names}. {caveat} {cost}", command)


def addition_title(zones: Sequence[str]) -> str:
    """Return the title of the step that adds an HSM in each of these AZs."""
    if len(zones) > 1:
        return f"Add {counted(len(zones), 'HSM')}"
    if zones:
        return f"Add an HSM in {zones[0]}"
    return "Add an HSM"


def _is_sole_replacement_left(situation: Situation, faulty: Collection[str]) -> bool:
    """Whether the only other HSM that works was ordered for one of these, after it had failed."""
    remaining = situation.remaining(faulty)
    failed_hsms = [hsm for hsm in situation.failed_hsms if hsm.hsm_id in faulty]
    return len(remaining) == 1 and any(remaining[0].hsm_id in replacements(hsm, situation) for hsm in failed_hsms)


def _removal(situation: Situation, faulty: Sequence[str], reason: str) -> Steps:
    options: dict[str, OptionValue] = {"--allow-unequal": reason, "--update-clients": situation.has_client_hosts}
    if len(situation.cluster.active_hsms) == 2 and _is_sole_replacement_left(situation, faulty):
        options["--allow-outage"] = "the cluster had one HSM"
    remove = Command("hsm remove", *faulty, cluster=situation.cluster.cluster_id, options=options)
    says = "Keys that only it has, and that no check could list, are lost with it."
    return (
        _release(situation, f"{some_hsms(faulty)} is replaced"),
        NextStep(StepAction.REPLACE, f"Remove {some_hsms(faulty)}", says, remove),
        _check(situation, "Check the repaired cluster"),
    )
