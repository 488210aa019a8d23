"""Beside a KMS key store, the printed steps repair a missing key, and never lead to the loss of a KMS key."""

import re
from pathlib import Path

import pytest
from support.advice.follower import Follower
from support.advice.two_clusters import AdvisedLab
from support.forked_runs import data, hsmctl, shell
from support.lab.rehearsal import rehearsal

pytestmark = pytest.mark.extended

SECRET = b"an invoice"


@pytest.fixture
def lab(monkeypatch):
    with rehearsal("--hsms 3 --seed-keys 1 --delay 0") as started:
        monkeypatch.setenv("COLUMNS", "1000")
        hsmctl(f"cluster tag {data('cluster list', '[0].cluster_id')} Name=orders")
        hsmctl("kms store create orders")
        hsmctl("kms store connect orders")
        hsmctl("lab fault inject backup-taken")
        yield AdvisedLab(started.folder)


def new_kms_key() -> str:
    return re.search(r"arn:aws:kms:\S+", hsmctl("kms key create orders --alias invoices").text)[0]


def hsm_ids() -> list[str]:
    return hsmctl("hsm list -o name").text.split()


def follow_advice(lab: AdvisedLab) -> Follower:
    lab.skip(20 * 60)
    follower = Follower(lab)
    follower.follow()
    return follower


@pytest.mark.parametrize("label", ["db-kek-000", pytest.param("", id="a KMS key", marks=pytest.mark.slow)])
def test_a_missing_key_is_repaired_and_kms_still_decrypts(lab, label):
    arn = new_kms_key()
    Path("plain").write_bytes(SECRET)
    decoded = "--profile prod --output text | base64 -d"
    shell(f"aws kms encrypt --key-id {arn} --plaintext fileb://plain --query CiphertextBlob {decoded} >sealed")
    faulty_id = hsm_ids()[1]
    lab.skip(4 * 60)
    lab.inject("key-missing", hsm=faulty_id, key=label or arn)
    follower = follow_advice(lab)
    assert follower.ending == "repaired", follower.transcript
    assert any("sync dismiss" in step for step in follower.steps)
    assert faulty_id not in hsm_ids()
    assert len(hsm_ids()) == 3
    shell(f"aws kms decrypt --ciphertext-blob fileb://sealed --query Plaintext {decoded} >opened")
    assert Path("opened").read_bytes() == SECRET


def test_an_hsm_with_the_only_copy_of_a_kms_key_is_kept(lab):
    arn = new_kms_key()
    hsmctl("key generate ec --label pair")
    faulty_id = hsm_ids()[1]
    lab.skip(4 * 60)
    lab.inject("key-missing", hsm=faulty_id, key="pair")
    lab.inject("key-sole", hsm=faulty_id, key=arn)
    follower = follow_advice(lab)
    assert f"Do not remove {faulty_id}: it counts 1 more key of kmsuser" in follower.handed_on, follower.transcript
    assert not any(" hsm " in step for step in follower.steps)
    plan = lab.run(f"hsmctl hsm remove {faulty_id} --allow-unequal x --allow-last-copy x --dry-run").text
    assert "would destroy 1 key" in next(line for line in plan.splitlines() if line.startswith("  "))
