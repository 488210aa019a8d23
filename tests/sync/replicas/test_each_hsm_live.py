"""`sync check --via each-hsm` over SSH, with a real cloudhsm-cli process that reaches one HSM at a time."""

import pytest
from support.forked_runs import ANY, data, hsmctl, shell
from support.lab.rehearsal import rehearsal

pytestmark = pytest.mark.extended

KEY = "db-kek-000"


def test_the_hsm_that_lacks_a_key_is_named_and_only_it_can_be_removed():
    if shell("unshare --user --map-root-user --mount --net true", ANY).returncode:
        pytest.skip("this user may not create Linux namespaces")
    with rehearsal("--hsms 2 --seed-keys 1"):
        good, faulty = data("hsm list", "[].hsm_id")
        hsmctl("sync check")
        hsmctl(f"lab fault inject key-missing --hsm {faulty} --key {KEY}")
        hsmctl(f"lab fault inject user-missing --hsm {faulty} --user admin")
        hsmctl("lab fault inject metrics-late --seconds 3600")
        removal = "--allow-unequal x --allow-outage x --allow-single-az x --update-clients --dry-run"
        assert "last copy of a key and of a user" in hsmctl(f"hsm remove {good} {removal}", codes=(5,)).out
        hsmctl(f"hsm remove {faulty} {removal}")
        report = data("sync check --via each-hsm --timeout 2m", codes=(1,))
    assert {replica["name"]: replica["keys"] for replica in report["replicas"]} == {good: 1, faulty: 0}
    (difference,) = report["differences"]
    assert difference["label"] == KEY
    assert [hsm_id for hsm_id, cell in difference["cells"].items() if cell == "missing"] == [faulty]
