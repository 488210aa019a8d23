"""An operator who pastes what a stopped change prints, and then what `status` prints, until that is quiet."""

from __future__ import annotations

import re

from support.model.timeline import MINUTE

_COMMAND = re.compile(r"hsmctl ((?:hsm|cluster|operation|sync|client|status)\b[^\n;,]*)")
_BLANK = re.compile(r"\b(REASON|TEXT|ID|N|FILE)\b")
_CONFIRMED = ("hsm add", "hsm remove", "hsm replace", "cluster scale", "operation resume")
_ROUNDS = 8


def follow_printed_steps(run, sleep, stopped, word, status_line="status orders"):
    """Return the transcript. `run` takes a command line, and `word` confirms a change."""
    transcript = [stopped.out + stopped.err]

    def paste(line):
        ran = run(f"{line} --confirm {word}" if line.startswith(_CONFIRMED) else line)
        transcript.append(f"$ {line} -> {ran.code}\n{ran.out}{ran.err}")
        return ran

    due = _commands(stopped.err) if stopped.code else []
    for _ in range(_ROUNDS):
        later = []
        for line in due:
            ran = paste(line)
            if ran.code and "hint: wait until CloudHSM" in ran.err:
                later.append(line)
            elif ran.code:
                later += _commands(ran.err)
        sleep(20 * MINUTE)
        status = paste(status_line)
        if not later and status.code == 0:
            return "\n".join(transcript)
        due = later or _commands(status.out)[:1]
    raise AssertionError("the printed steps do not end:\n" + "\n".join(transcript))


def _commands(text):
    """An operation is resumed after the wait that its error advises."""
    lines = (re.sub(r" --context \w+", "", line) for line in _COMMAND.findall(text) if not _BLANK.search(line))
    return sorted(dict.fromkeys(lines), key=lambda line: line.startswith("operation resume"))
