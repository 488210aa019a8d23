"""Which HSMs the steps for a missing key would replace."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, World

from hsmctl.host.rules.reported import ReportedKey

KEY = ReportedKey(reference="0x1", label="kek", coverage="inconsistent", owners={"crypto_user": "full"})


def replacing(counts: tuple[int, ...], key: ReportedKey = KEY, via: str = "login") -> list[str]:
    world = World()
    world.consoles.cluster.keys = (key,)
    world.estate.keys = {hsm_id: [float(count)] * 30 for hsm_id, count in zip(HSMS, counts, strict=True)}
    (finding,) = hsmctl(world, "sync", "check", "-o", "json", "--via", via).document["data"]["findings"]
    return [step["command"] for step in finding["next_steps"] if step["action"] == "replace"]


def test_each_hsm_that_lacks_the_key_gets_a_new_one_in_its_zone():
    add, _, _, remove, _ = replacing((5, 4, 4))
    assert add.startswith(f"hsmctl hsm add {CLUSTER} --zone eu-central-1b --zone eu-central-1c")
    assert remove.startswith(f"hsmctl hsm remove {HSMS[1]} {HSMS[2]} --cluster {CLUSTER} --allow-unequal")


def test_no_hsm_is_removed_while_the_faulty_one_is_unknown():
    (command,) = replacing((5, 5, 5))
    assert command.startswith(f"hsmctl sync check {CLUSTER} --via each-hsm")


def test_another_users_key_is_verified_by_the_counts():
    _, verify, _, remove, _ = replacing((5, 4, 5), replace(KEY, coverage="full"))
    assert "each-hsm" not in verify
    assert HSMS[1] in remove


@pytest.mark.parametrize(
    ("counts", "key", "via"),
    [
        ((5, 5, 5), replace(KEY, coverage="full", differing=("check-value",)), "login"),
        ((5, 4, 5), KEY, "control"),
    ],
    ids=["different value", "keys not listed"],
)
def test_nothing_is_replaced_for_another_problem(counts, key, via):
    assert replacing(counts, key, via) == []
