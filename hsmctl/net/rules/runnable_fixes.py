"""Make the fixes of one answer fit together, and say where each must be run.

A rule sees one client and one HSM. Only the whole answer shows that two fixes would create the same object, or take the
same rule number of a network ACL.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from hsmctl.base.command import AwsCommand, joined
from hsmctl.net.rules.finding import FixStep, NetFinding, PairResult, aws_command
from hsmctl.net.rules.resource_places import Place, places_of
from hsmctl.net.rules.snapshot import Snapshot


def with_runnable_fixes(snapshot: Snapshot, pairs: Sequence[PairResult], region: str) -> tuple[PairResult, ...]:
    """The pairs with fixes that can be run in turn, each different one once; `region` is that of the cluster."""
    findings = dict.fromkeys(finding for pair in pairs for finding in pair.findings if finding.steps)
    if not findings:
        return tuple(pairs)
    places = places_of(snapshot)
    commands = _Commands(finding.steps[0] for finding in findings)
    completed: dict[NetFinding, NetFinding] = {}
    for finding in findings:
        place = places.get(finding.fix_at, Place())
        place = Place(
            account=place.account or snapshot.accounts.owner_of(finding.fix_at) or snapshot.account,
            region=place.region or region,
        )
        completed[finding] = _completed(finding, commands, place, snapshot.account)
    return tuple(
        replace(pair, findings=tuple(completed.get(finding, finding) for finding in pair.findings)) for pair in pairs
    )


def _completed(finding: NetFinding, commands: _Commands, place: Place, own_account: str) -> NetFinding:
    sentence = finding.sentence
    written = commands.fix_of(finding.steps, place)
    if written is None:
        acl_id, _ = finding.steps[0].numbered_in
        sentence += " No rule number is free before the rule that denies: give that rule a higher number first."
        calls = [aws_command("ec2", "describe-network-acls", "--network-acl-ids", acl_id)]
    else:
        calls, place = written
    other_account = place.account if own_account and place.account != own_account else ""
    fix = joined(" && ", (AwsCommand(call.call, region=place.region, other_account=other_account) for call in calls))
    if finding.decides and other_account:
        sentence += f" Run the fix in account {place.account}."
    return replace(finding, sentence=sentence, fix=fix, account=place.account, region=place.region)


class _Commands:
    """The commands written so far."""

    def __init__(self, first_steps: Iterable[FixStep]) -> None:
        self._covered = {step.identity for step in first_steps}
        """Steps that are, or will be, in some fix."""
        self._fixes: dict[object, tuple[list[AwsCommand], Place] | None] = {}
        self._taken_numbers: set[tuple[tuple[str, bool], int]] = set()

    def fix_of(self, steps: Sequence[FixStep], place: Place) -> tuple[list[AwsCommand], Place] | None:
        """The commands and their place, the same for all fixes that begin alike; None if no rule number is left."""
        identity = steps[0].identity
        if identity not in self._fixes:
            self._fixes[identity] = self._write(steps, place)
        return self._fixes[identity]

    def _write(self, steps: Sequence[FixStep], place: Place) -> tuple[list[AwsCommand], Place] | None:
        first_command = self._numbered(steps[0])
        if not first_command:
            return None
        further_steps = [step for step in steps[1:] if step.identity not in self._covered]
        self._covered.update(step.identity for step in further_steps)
        commands = filter(None, (first_command, *map(self._numbered, further_steps)))
        return list(commands), place

    def _numbered(self, step: FixStep) -> AwsCommand | None:
        """The command, with a rule number if it needs one; None if none is left."""
        if step.free_numbers is None:
            return step.command
        for number in step.free_numbers:
            if (step.numbered_in, number) not in self._taken_numbers:
                self._taken_numbers.add((step.numbered_in, number))
                return step.with_number(number)
        return None
