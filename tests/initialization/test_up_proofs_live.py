"""The proofs of `cluster up` against a lab's real host and network, in an ordinary context."""

import json
from collections.abc import Iterator

import pytest
from support.forked_runs import data, hsmctl
from support.lab.rehearsal import Rehearsal, rehearsal

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def lab() -> Iterator[Rehearsal]:
    with rehearsal("--hsms 1 --zones 2 --seed-keys 0") as running:
        running.config.write_text(running.config.read_text().replace('customer_ca = "', 'customer_ca = "new'))
        yield running


def failed_checks() -> list[str]:
    ended = hsmctl("cluster up orders --ca-key-out ca.key --switch-client test --dry-run -o json", (0, 5))
    checks = json.loads(ended.out)["data"]["preconditions"]
    return [f"{check['problem']}: {check['why']}" for check in checks if not check["holds"] and not check["waived"]]


@pytest.mark.parametrize("fault", ["net-acl", "net-acl-replies"])
def test_a_blocked_path_is_found_before_the_cluster_exists(lab: Rehearsal, fault: str) -> None:
    hsmctl(f"lab fault inject {fault}")
    failures = failed_checks()
    hsmctl("lab fault clear --all")
    assert [failure.partition(":")[0] for failure in failures] == ["app1 cannot reach the subnets"]


def test_an_open_path_passes(lab: Rehearsal) -> None:
    assert failed_checks() == []


def test_a_client_key_that_the_login_cannot_read_is_found(lab: Rehearsal) -> None:
    path = lab.installation("app1").configuration("cli")
    original = path.read_text()
    configuration = json.loads(original)
    files = {"client_cert_hsm_tls_path": str(path), "client_key_hsm_tls_path": str(lab.folder / "no.key")}
    configuration["clusters"][0]["cluster"].update(files)
    path.write_text(json.dumps(configuration))
    failures = failed_checks()
    path.write_text(original)
    (failure,) = failures
    assert failure.startswith("cloudhsm-cli does not start on app1")
    assert "no.key" in failure


def test_a_restore_takes_the_host_of_the_original_only_when_it_is_asked(lab: Rehearsal) -> None:
    lab.config.write_text(lab.config.read_text().replace('customer_ca = "new', 'customer_ca = "'))
    restore = f"cluster up copy --from-backup {data('backup list', '[0].backup_id')} --hsms 1 --confirm copy"
    hsmctl(restore, (5,), "app1 is configured for another cluster")
    hsmctl(f"{restore} --switch-client test", says="the sync check found no differences")
    assert data("cluster show copy", "cluster_id") in lab.installation("app1").configuration("pkcs11").read_text()
