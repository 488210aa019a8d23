"""An operator who knows nothing about the fault, and runs what hsmctl prints."""

import json
import re
import shlex
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from support.advice.two_clusters import TwoClusters
from support.prompt_shell import words_at_prompt

CHECKS = ("status", "sync check orders", "status")
_LABEL = re.compile(r"(?i)^\s*(?:next|hint|fix)(?:: +|  +)(.+)$")
_COMMAND = re.compile(r"(?:\n|: )((?:hsmctl|aws) [a-z].*)$")
_WHO = re.compile(r"(?i)\b(ask|contact) (AWS Support|(the|your) [\w' ]*(owner|administrator))")
_LATER = re.compile(r"(?i)\bwait\b|again at |\bin \d+ min")
_UNFINISHED = re.compile(r"not finished; to continue: .*")
_OTHER_ZONE = re.compile(r"; or use another AZ: .*")
"""This operator tries the first AZ again."""
_CONTROL = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|[^\n]*\r")
_READS = re.compile(r"hsmctl (status|doctor|timeline|iam policy|net \w+|\w+ (check|list|show|status|evidence))\b")
_SMALLER_SIZE = re.compile(r"config set \S+\.min_(hsms|azs) ")
"""This operator wants the cluster repaired, and does not settle for less."""
_BLANK = re.compile(r" (--[a-z-]+ |secretsmanager:)[A-Z]+\b")
_OWN_KNOWLEDGE = {"FILE": "own.pem", "WHEN": "never", "REASON": "accepted"}
"""The operator knows where the certificate is kept, and how long KMS may keep an imported key."""
_BROKEN = (2, 70)
"""The exit codes of a wrong command line and of a crash."""
_MOST_STEPS = 25


def printed_steps(text: str) -> list[list[str]]:
    """The next steps in an output, each with the sentence above it. Those under one problem are a choice."""
    steps: list[list[str]] = []
    sentence = ""
    is_new_problem = True
    for line in text.splitlines():
        is_indented = line.startswith("  ")
        is_new_problem |= not is_indented
        if match := _LABEL.match(line):
            if is_new_problem:
                steps.append([])
            steps[-1].append(f"{sentence}\n{match[1].strip()}")
            is_new_problem = False
        sentence = line.strip() if is_indented and not match else ""
    return steps


def _reluctance(sides: list[str]) -> int:
    """What the operator can run comes first, then asking somebody."""
    if all(map(_WHO.search, sides)):
        return 1
    return 0 if any(map(_COMMAND.search, sides)) else 2


@dataclass
class Follower:
    lab: TwoClusters
    checks: tuple[str, ...] = CHECKS
    waits_beside_kept_hsm: bool = field(default=False, init=False)
    side: int = -1
    """Which side of a choice is taken; asking somebody counts as the first."""
    knowledge: Mapping[str, str] = field(default_factory=dict)
    """What this operator puts in place of a blank."""
    chores: Mapping[str, Callable[[], object]] = field(default_factory=dict)
    """What the operator does by hand, each only if a sentence matches its pattern."""
    reads_plans: bool = False
    """Whether a change is first run with --dry-run, for the chores that its plan asks for."""
    notes_causes: bool = False
    causes: set[str] = field(default_factory=set)
    """With `notes_causes`, those that `status` has reported."""
    steps: list[str] = field(default_factory=list)
    """The printed commands that were run."""
    handed_on: str = ""
    saw_a_choice: bool = False
    changed_the_lab: bool = False
    transcript: str = ""
    _taken: Counter[str] = field(default_factory=Counter)

    @property
    def ending(self) -> str:
        if self.handed_on:
            return "handed on"
        if self.waits_beside_kept_hsm:
            return "kept"
        return "repaired" if self.steps else "no alarm"

    def follow(self, opening: str = "") -> None:
        """Go on until every check passes, or somebody else must act."""
        if opening:
            alarm = self._run(f"hsmctl {opening} --context prod")
            assert alarm, f"the fault is not seen\n{self.transcript}"
        else:
            alarm = self._first_alarm()
        while alarm:
            if self.notes_causes:
                self._note_causes()
            steps = printed_steps(alarm)
            assert steps, f"a problem has no next step\n{self.transcript}"
            sides = [side for side in min(steps, key=_reluctance) if not _SMALLER_SIZE.search(side)]
            sides.sort(key=lambda side: not _WHO.search(side))
            if "try again" in sides[0] and (unfinished := _UNFINISHED.search(alarm)):
                sides = [unfinished[0]]
            self.saw_a_choice |= len(sides) > 1
            alarm = self._take(_OTHER_ZONE.sub("", sides[self.side]))
            if self.handed_on or self.waits_beside_kept_hsm:
                return
            alarm = alarm or self._first_alarm()

    def _note_causes(self) -> None:
        answer = self.lab.run("hsmctl status --context prod -o json").out
        (document, _) = json.JSONDecoder().raw_decode(answer[answer.index("{") :])
        self.causes.update(row["cause"] for cluster in document["data"]["clusters"] for row in cluster["findings"])

    def _do_chores(self, text: str) -> bool:
        due = [chore for pattern, chore in self.chores.items() if re.search(pattern, text)]
        for chore in due:
            chore()
        return bool(due)

    def _first_alarm(self) -> str:
        return next(filter(None, (self._run(f"hsmctl {check} --context prod") for check in self.checks)), "")

    def _take(self, step: str) -> str:
        """Returns the output of its command, if that fails."""
        command = _COMMAND.search(step)
        sentence = step[: command.start()] if command else step
        self._taken[step] += 1
        assert self._taken[step] <= 2, f"a loop at: {step!r}\n{self.transcript}"
        assert len(self.steps) < _MOST_STEPS, f"no end\n{self.transcript}"
        if self._do_chores(sentence):
            self.changed_the_lab = True
        elif _WHO.search(sentence):
            self.handed_on = " ".join(step.split())
        elif "is back or AWS has replaced it" in sentence and not command:
            self.waits_beside_kept_hsm = True
        elif "after the next backup" in sentence:
            self.lab.inject("backup-taken")
        elif _LATER.search(sentence):
            self.lab.skip(16 * 60)
            self.changed_the_lab = True
        else:
            assert command, f"neither a command nor somebody to ask: {step!r}\n{self.transcript}"
        if not command:
            return ""
        line = command[1]
        for blank, value in self.knowledge.items():
            line = line.replace(blank, value)
        line = " ".join(_OWN_KNOWLEDGE.get(word, word) for word in line.split(" "))
        if self.handed_on and _BLANK.search(line):
            return ""  # it needs the answer
        self.steps.append(line)
        if line.startswith("hsmctl "):
            line = shlex.join(words_at_prompt(line))
        if not _READS.match(line):
            if self.reads_plans:
                self._do_chores(self.lab.run(f"{line} --dry-run").text)
            self.changed_the_lab = True
            self._taken = Counter({taken: count for taken, count in self._taken.items() if not _READS.search(taken)})
        return self._run(line)

    def _run(self, line: str) -> str:
        ended = self.lab.run(line)
        text = _CONTROL.sub("", ended.text)
        self.transcript += f"$ {line}\n{text}exit {ended.code}\n"
        assert ended.code not in _BROKEN, f"a printed command does not run\n{self.transcript}"
        return text if ended.code else ""
