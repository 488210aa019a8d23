"""A cluster from nothing to many HSMs in 4 zones, to 5, to 0, and deleted; the journal must show every step.

With `-rP`, pytest shows the time and the requests to AWS of each command.
"""

import json
import urllib.request
from collections import Counter
from pathlib import Path

import pytest
from slow.lab_records import journal
from support.forked_runs import Operator, data, hsmctl, own_lab

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("hsms", [8, 32])
def test_a_cluster_is_created_scaled_and_deleted(hsms: int) -> None:
    with own_lab("--empty --zones 4") as folder:
        step("cluster create --tag Name=lifecycle")
        (cluster,) = data("cluster list", "[].cluster_id")
        confirm = f"--confirm {cluster[-6:]}"
        step(f"cluster init {cluster} {confirm}")
        step("client configure local")
        step("client install-ca local")
        step(f"cluster activate {cluster} --sink file:{folder}/admin --second-sink file:{folder}/admin2 {confirm}")
        admin = Operator({"admin": Path("admin").read_text().strip()})
        # No HSM is deleted before this user has listed the keys.
        step(f"user create ops_cu --role crypto-user --client local --sink file:{folder}/lab/secrets/ops_cu", admin)
        step("key generate AES --label kept")
        step(f"cluster scale {cluster} --to {hsms}")
        step(f"cluster scale {cluster} --to 5 --update-clients {confirm}")
        step(f"cluster scale {cluster} --to 0 --allow-outage 'the end of the test' {confirm}")
        step(f"cluster delete {cluster} {confirm}")
        started = journal("operation-started")
        assert len(journal("step-done")) == sum(len(each["plan"]["steps"]) for each in started)
        assert len(journal("operation-finished")) == len(started)
        print(f"{len(journal('step-done'))} steps, {calls().total()} requests to AWS")  # noqa: T201


def step(line: str, operator: Operator | None = None) -> None:
    before = calls()
    seconds = hsmctl(line, operator=operator).seconds
    asked = calls() - before
    print(f"{line}: {seconds:.1f} s, {asked.total()} requests to AWS: {dict(asked.most_common(6))}")  # noqa: T201


def calls() -> Counter[str]:
    """How often each operation was asked for at the lab's endpoint so far."""
    lab = json.loads(Path("lab/lab.json").read_text())
    request = urllib.request.Request(
        f"http://127.0.0.1:{lab['port']}/_hsmctl/calls",
        data=b"{}",
        headers={"X-Hsmctl-Token": lab["control_token"]},
    )
    with urllib.request.urlopen(request, timeout=10) as answer:
        return Counter(json.loads(answer.read()))
