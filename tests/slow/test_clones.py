"""A clone is kept in step: two clusters of the lab from one backup."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from slow.interruptions import around_journal_records, die
from support.forked_runs import CLIENT, KILLED, Operator, data, hsmctl, own_lab, shell

pytestmark = pytest.mark.slow


@dataclass(frozen=True)
class Clones:
    source: str
    clone: str
    passwords: dict[str, str]

    @property
    def copy(self) -> str:
        return f"key copy --replicate --from {self.source} --to {self.clone}"

    @property
    def diff(self) -> str:
        return f"sync diff {self.source} {self.clone} --timeout 2m"

    @property
    def admin(self) -> Operator:
        return Operator({f"admin on {name}": self.passwords["admin"] for name in (self.source, self.clone)})

    def cli(self, user: str, words: str, codes: tuple[int, ...] = (0,)) -> str:
        """Run cloudhsm-cli, on the source unless the command names both clusters."""
        login = {"CLOUDHSM_ROLE": "admin" if user == "admin" else "crypto-user"}
        login["CLOUDHSM_PIN"] = f"{user}:{self.passwords[user]}"
        both = f"--source-cluster-id {self.source} --destination-cluster-id {self.clone}"
        where = both if "replicate" in words else f"--cluster-id {self.source}"
        login |= {f"DESTINATION_{name}": value for name, value in login.items()}
        return shell(f"{CLIENT}/bin/cloudhsm-cli {words} {where}", codes, **login).stdout


@pytest.fixture
def clones() -> Iterator[Clones]:
    with own_lab("--hsms 3 --seed-keys 5"):
        source = data("cluster list", "[0].cluster_id")
        hsmctl(f"hsm remove {data('hsm list', '[-1].hsm_id')} --confirm {source[-6:]}")  # takes a backup
        backup = data("backup list", "[?state == 'ready'] | [0].backup_id")
        hsmctl(f"cluster create --from-backup {backup} --tag Name=clone")
        clone = data("cluster show clone", "cluster_id")
        hsmctl(f"cluster scale {clone} --to 2")
        shell(f"{CLIENT}/bin/configure-cli add-cluster --cluster-id {clone}")
        passwords = {name: Path("lab/secrets", name).read_text().strip() for name in ("admin", "ops_cu")}
        yield Clones(source, clone, {**passwords, "alice": "only-a-test"})


def kill_in_the_second_step() -> None:
    around_journal_records(lambda record: record["kind"] == "step-done" and record["number"] == 2 and die(), bool)


def test_a_clone_gets_users_and_keys_that_it_lacks(clones: Clones) -> None:
    hsmctl(clones.diff)
    clones.cli("admin", "user create --username alice --role crypto-user --password only-a-test")
    for kind, label in (("AES", "sealed"), ("EC", "signer"), ("GENERIC", "mac"), ("AES", "torn")):
        hsmctl(f"key generate {kind} {clones.source} --label {label}")
    clones.cli("ops_cu", "key share --filter attr.label=sealed --username alice --role crypto-user")
    clones.cli("alice", "key generate-symmetric aes --label of-alice --key-length-bytes 32")
    clones.cli("alice", "key share --filter attr.label=of-alice --username ops_cu --role crypto-user")
    hsmctl(f"lab fault inject key-missing --key torn --hsm {data(f'hsm list {clones.source}', '[0].hsm_id')}")

    # The lab is as strict as the service: shared users first, and no key that differs between HSMs.
    assert "failed on 2 of 2" in clones.cli("ops_cu", "key replicate --filter attr.label=sealed", (1,))
    assert "not synchronized" in clones.cli("ops_cu", "key replicate --filter attr.label=torn", (1,))
    hsmctl(clones.diff, (1,), f"hsmctl {clones.copy}")
    hsmctl(f"{clones.copy} torn", (5,), "differs between the HSMs")

    plan = data(f"{clones.copy} --dry-run", "steps[].action")
    assert plan == ["replicate-users", "replicate-keys", "replicate-keys", "compare-clone"]
    hsmctl(clones.copy, (KILLED,), "left out torn", operator=clones.admin, prepare=kill_in_the_second_step)
    operation = data("operation list", "[?state == 'open'] | [0].operation_id")
    hsmctl(f"operation resume {operation}", says=f"5 keys on 2 HSMs of {clones.clone}", operator=clones.admin)
    assert data(clones.diff, "keys[].label", (1,)) == ["torn"]
    hsmctl(clones.copy, (6,), "left out torn")

    hsmctl("lab fault clear --all")
    hsmctl(f"{clones.copy} torn", says="1 key on 2 HSMs")
    found = data(f"{clones.diff} --deep")
    assert (found["keys"], found["not_compared"], found["proved"]) == ([], [], found["first"]["keys"]), json.dumps(
        found
    )
    hsmctl(clones.copy, says="nothing to replicate")
