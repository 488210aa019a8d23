"""Reconciles the suggested fixes of one `net explain` result, and adds where each must be run.

A rule sees only one client and one HSM. Only the whole result shows that two fixes would create the same resource, or
take the same rule number in a network ACL. This last step rewrites the fixes so that the operator can run them one
after another, each in the right account and region (its "place").
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from hsmctl.base.command import AwsCommand, join_text
from hsmctl.net.rules.finding import FixStep, NetFinding, PairResult, aws_command
from hsmctl.net.rules.resource_places import Place, places_by_resource_id
from hsmctl.net.rules.snapshot import Snapshot


def make_fixes_runnable(snapshot: Snapshot, pairs: Sequence[PairResult], region: str) -> tuple[PairResult, ...]:
    """Return the results with fixes that can be run in turn, each distinct fix once.

    Args:
        region: The cluster's region, used for resources whose own region is unknown.
    """
    findings = dict.fromkeys(finding for pair in pairs for finding in pair.findings if finding.steps)
    if not findings:
        return tuple(pairs)
    places = places_by_resource_id(snapshot)
    commands = _FixCommands(finding.steps[0] for finding in findings)
    completed: dict[NetFinding, NetFinding] = {}
    for finding in findings:
        place = places.get(finding.fix_at, Place())
        place = Place(
            account=place.account or snapshot.accounts.owner_of(finding.fix_at) or snapshot.account,
            region=place.region or region,
        )
        completed[finding] = _complete_fix(finding, commands, place, snapshot.account)
    return tuple(
        replace(pair, findings=tuple(completed.get(finding, finding) for finding in pair.findings)) for pair in pairs
    )


def _complete_fix(finding: NetFinding, commands: _FixCommands, place: Place, own_account: str) -> NetFinding:
    """Return the finding with its final commands, and their account and region."""
    sentence = finding.sentence
    calls_and_place = commands.fix_of(finding.steps, place)
    if calls_and_place is None:
        acl_id, _ = finding.steps[0].numbered_in
        sentence += " No rule number is free before the rule that denies: give that rule a higher number first."
        calls = [aws_command("ec2", "describe-network-acls", "--network-acl-ids", acl_id)]
    else:
        calls, place = calls_and_place
    other_account = place.account if own_account and place.account != own_account else ""
    fix = join_text(" && ", (AwsCommand(call.call, region=place.region, other_account=other_account) for call in calls))
    if finding.decides and other_account:
        sentence += f" Run the fix in account {place.account}."
    return replace(finding, sentence=sentence, fix=fix, account=place.account, region=place.region)


class _FixCommands:
    """Builds the commands of all fixes, so that no step or ACL rule number is used twice.

    A fix is a list of steps, each one AWS CLI command. The first repairs the finding's own path, and further ones cover
    other addresses, such as those of future HSMs. Steps have the same `identity` if they are equal or would create the
    same resource. A further step is dropped if it is the first step of any fix, or already part of an earlier one.
    """

    def __init__(self, first_steps: Iterable[FixStep]) -> None:
        self._covered = {step.identity for step in first_steps}
        """Steps that are, or will be, in some fix."""
        self._fixes: dict[object, tuple[list[AwsCommand], Place] | None] = {}
        self._taken_numbers: set[tuple[tuple[str, bool], int]] = set()

    def fix_of(self, steps: Sequence[FixStep], place: Place) -> tuple[list[AwsCommand], Place] | None:
        """Return a fix's commands and their place; None if no ACL rule number is free.

        All fixes with the same first step get the same result.
        """
        identity = steps[0].identity
        if identity not in self._fixes:
            self._fixes[identity] = self._build_fix(steps, place)
        return self._fixes[identity]

    def _build_fix(self, steps: Sequence[FixStep], place: Place) -> tuple[list[AwsCommand], Place] | None:
        first_command = self._assign_rule_number(steps[0])
        if not first_command:
            return None
        further_steps = [step for step in steps[1:] if step.identity not in self._covered]
        self._covered.update(step.identity for step in further_steps)
        commands = filter(None, (first_command, *map(self._assign_rule_number, further_steps)))
        return list(commands), place

    def _assign_rule_number(self, step: FixStep) -> AwsCommand | None:
        """Return the step's command, with a free ACL rule number if it needs one; None if none is left.

        `free_numbers` lists the usable numbers, best first, and is None for other commands. `numbered_in` names the ACL
        and the direction in which the number must be unique.
        """
        if step.free_numbers is None:
            return step.command
        for number in step.free_numbers:
            if (step.numbered_in, number) not in self._taken_numbers:
                self._taken_numbers.add((step.numbered_in, number))
                return step.with_number(number)
        return None
