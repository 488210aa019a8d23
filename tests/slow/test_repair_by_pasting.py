"""From the alarm to a healthy cluster in at most three pasted commands and 350 words, without an override.

A dead HSM takes two such rounds: its repair keeps it, and once AWS has replaced it, the bought HSM is removed. Beside a
key store, a missing key is repaired only after a dismissal or with an override;
`test_journeys_to_green.py` gives that.

With -s, the figures are printed.
"""

import re
from pathlib import Path

import pytest
from support.advice.two_clusters import AdvisedLab
from support.forked_runs import hsmctl, shell
from support.lab.rehearsal import rehearsal

pytestmark = pytest.mark.slow
LABS = {
    "two HSMs": "--hsms 2",
    "three HSMs": "--hsms 3",
    "key store": "--hsms 2",
    "busy": "--hsms 3 --workload --key-changes 600 --copy-time 1s",
    "hardened": "--hsms 3 --hardened",
}
KEPT = "is kept beside its replacement"
_CONTROL = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|[^\n]*\r")
_DECODED = "--profile prod --output text | base64 -d"


def paste_steps(lab: AdvisedLab, line: str) -> list[str]:
    """Return the outputs of the alarm and of each first next step, until all is healthy or a failed HSM is kept."""
    outputs = []
    while True:
        ended = lab.run(line)
        outputs.append(_CONTROL.sub("", ended.text))
        if (ended.code == 0 and line.startswith("hsmctl status")) or (ended.code == 6 and KEPT in outputs[-1]):
            return outputs
        next_step = re.search(r"next: (hsmctl .*)", outputs[-1])
        assert next_step, "".join(outputs)
        assert len(outputs) <= 3, "".join(outputs)
        line = next_step[1]
        assert "--allow-" not in line


def encrypt_with_kms() -> None:
    hsmctl("kms store create orders")
    hsmctl("kms store connect orders")
    arn = re.search(r"arn:aws:kms:\S+", hsmctl("kms key create orders").text)[0]
    Path("plain").write_text("an invoice")
    shell(f"aws kms encrypt --key-id {arn} --plaintext fileb://plain --query CiphertextBlob {_DECODED} >sealed")


@pytest.mark.parametrize("kind", LABS)
def test_a_missing_key_and_then_a_dead_hsm(kind, monkeypatch):
    with rehearsal(f"{LABS[kind]} --seed-keys 1 --delay 0") as started:
        monkeypatch.setenv("COLUMNS", "1000")
        lab = AdvisedLab(started.folder)
        if kind == "key store":
            encrypt_with_kms()
        if kind == "busy":
            hsmctl(f"config set passwords.batch_cu file:{lab.files.secret('batch_cu')}")
        hsm_ids = hsmctl("hsm list -o name").text.split()
        faults = [
            ("key-missing", {"hsm": hsm_ids[0], "key": "db-kek-000"}, "hsmctl sync check"),
            ("node-down", {"hsm": hsm_ids[1]}, "hsmctl status"),
            ("hsm-replaced", {"hsm": hsm_ids[1]}, "hsmctl status"),
        ]
        if kind == "key store":
            del faults[0]
        for fault, options, alarm in faults:
            if fault != "hsm-replaced":
                lab.skip(20 * 60)
                lab.run("hsmctl sync check")
            lab.inject(fault, **options)
            lab.skip(5 * 60)
            outputs = paste_steps(lab, alarm)
            text = "".join(outputs)
            print(f"{text}{kind}, {fault}: {len(outputs) - 1} commands, {len(text.split())} words")  # noqa: T201
            assert (KEPT in text) is (fault == "node-down")
            assert "--allow-" not in text
            before_pending_notes = text.partition("pending change")[0]  # one for each key that is on its way
            assert len(before_pending_notes.split()) <= 350
        remaining_ids = hsmctl("hsm list -o name").text.split()
        assert len(remaining_ids) == len(hsm_ids)
        assert not {*remaining_ids} & {options["hsm"] for _, options, _ in faults}
        if kind == "key store":
            opened = shell(f"aws kms decrypt --ciphertext-blob fileb://sealed --query Plaintext {_DECODED}")
            assert opened.stdout == "an invoice"
