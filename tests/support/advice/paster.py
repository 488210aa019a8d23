"""The operator who pastes advice: what a failed command prints, and then what `status` prints."""

import re
from collections import defaultdict

from support.model.timeline import MINUTE

_STEP = re.compile(r"hsmctl ((?:[^\n;,'#]|'[^'\n]*')+?)(?= instead| reports\b|[;,#]|\. |$)", re.MULTILINE)
_PASSED_OVER = re.compile(r"^✓.*(\n .*)*|^ +Or .*\n +next: .*", re.MULTILINE)
"""The steps of what is no problem, and the second of two choices."""
_VARYING = re.compile(r"hsm-\w+|\d+")
_OWN_OPTIONS = re.compile(r" --(?:context|region) \S+")
CHANGE = re.compile(r"hsm (add|remove|replace)|cluster scale|operation resume")
_CONFIRMED = re.compile(f"{CHANGE.pattern}|user (repair|delete|unlock)")
_IN_THE_MODEL = re.compile(
    f"{CHANGE.pattern}|user (repair|unlock)|hsm wait|operation abandon|sync (check|hold|dismiss)"
    "|client (check|configure|install-ca)|login reset"
)
_LEFT_TO_A_PERSON = re.compile(r"--to N\b|\b(ID|FILE|NAME)\b")
OVERRIDE = re.compile(r"--allow-([a-z]+(?:-[a-z]+)*)")
ACCEPTED_OVERRIDES = ("unequal", "degraded")
"""These accept a doubt. The operator accepts no loss of a key, an AZ or a client."""
_MOST_STEPS = 24


def confirmed(line, word):
    """Return the line with the word that confirms it, if it lacks one."""
    return f"{line} --confirm {word}" if _CONFIRMED.match(line) and " --confirm " not in line else line


class Paster:
    """`run` takes a command line without `hsmctl`, `sleep` takes seconds, and `word` confirms a change."""

    def __init__(self, run, sleep, word, status_line="status orders"):
        self.transcript = ""
        self.last_errors = defaultdict(str)
        """The first line of each command's last error."""
        self._run = run
        self._sleep = sleep
        self._word = word
        self._status_line = status_line
        self._results = defaultdict(list)

    def follow(self, ran=None):
        """Return the last result of `status`, once that passes or has no step left that could help."""
        for _ in range(_MOST_STEPS):
            line = self._new_step(ran)
            if line is None and (retry := self.try_again()):
                ran = retry
                continue
            if line is None:
                self._sleep(20 * MINUTE)
                status = self.paste(self._status_line)
                line = self._new_step(status)
                if line is None:
                    return status
            ran = self.take(line, ran)
        return self.paste(self._status_line)

    def follow_to_green(self, ran):
        """Return the transcript, which must end with a `status` that passes."""
        self.transcript += ran.out + ran.err
        status = self.follow(ran)
        if "next: Wait " in status.out:
            status = self.follow()
        assert status.code == 0, f"the printed steps do not end:\n{self.transcript}"
        return self.transcript

    def steps(self, ran):
        """Return the printed commands that the operator would run. Giving up comes last."""
        hint = ran.err[ran.err.rfind("hsmctl: ") :] if "hsmctl: " in ran.err else ""
        lines = [_OWN_OPTIONS.sub("", line).strip() for line in _STEP.findall(hint or _PASSED_OVER.sub("", ran.out))]
        lines = [re.sub(r" (REASON|TEXT)\b", " accepted", line) for line in lines]
        lines = [line for line in lines if _IN_THE_MODEL.match(line) and not _LEFT_TO_A_PERSON.search(line)]
        lines = [line for line in lines if {*OVERRIDE.findall(line)} <= {*ACCEPTED_OVERRIDES} and self.accepts(line)]
        return sorted(lines, key=lambda line: line.startswith(("sync dismiss", "operation abandon")))

    def accepts(self, line):
        """Whether this operator would run a printed command. A dismissal needs knowledge of the fault."""
        return not line.startswith("sync dismiss")

    def try_again(self):
        """Return the result of another try of the job, if the operator has one and that is worth it."""
        return

    def take(self, line, earlier):
        """Take a step after the result `earlier`, and return the result whose steps come next."""
        return self.paste(line)

    def situation(self, line):
        """Return what makes a command worth repeating, if it has changed."""
        return

    def paste(self, line):
        ran = self._run(confirmed(line, self._word))
        error = ran.err[ran.err.rfind("hsmctl: ") :].partition("\n")[0] if ran.code else ""
        self.last_errors[line] = error
        self._results[line].append((ran.code, _VARYING.sub("", error), self.situation(line)))
        self.transcript += f"\n$ hsmctl {line} -> {ran.code}\n{ran.out}{ran.err}"
        return ran

    def is_exhausted(self, line):
        """A step gets one retry after the same result."""
        results = self._results[line]
        return len(results) > len({*results})

    def forget_results(self):
        self._results.clear()

    def _new_step(self, ran):
        lines = self.steps(ran) if ran and ran.code else ()
        return next((line for line in lines if not self.is_exhausted(line)), None)
