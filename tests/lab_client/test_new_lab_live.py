"""What a new lab says about itself, also after an earlier one was deleted."""

import pytest
from support.forked_runs import hsmctl, own_lab

pytestmark = pytest.mark.extended


def test_the_sample_keys_are_counted_as_a_check_counts_them():
    with own_lab("--empty --hsms 2 --seed-keys 3"):
        hsmctl("lab up", says="created 5 sample keys")
        hsmctl("sync check", says="all 5 keys")


def test_a_password_is_not_taken_for_that_of_a_deleted_lab():
    with own_lab("--empty"):
        hsmctl("cluster up orders --hsms 2 --confirm orders")
        hsmctl("lab reset --yes")
        hsmctl("lab up --hsms 2 --seed-keys 0")
        (cluster_id,) = hsmctl("cluster list -o name").out.split()
        hsm_id, _ = hsmctl("hsm list -o name").out.split()
        hsmctl(f"lab fault inject user-locked --user ops_cu --hsm {hsm_id}")
        plan = hsmctl("user unlock ops_cu --dry-run").text
        assert "cluster-" not in plan.replace(cluster_id, "")
