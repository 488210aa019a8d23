"""Which HSMs count as holding a copy of a key, for `--min-copies`."""

from dataclasses import replace

from support.command_run import hsmctl
from support.status.scheduled_world import KEYS, ScheduledWorld
from support.world import CLUSTER, HSMS, World, aes

from hsmctl.base.settings.entries import TokenEntry


def test_a_key_with_another_value_is_no_copy():
    world = World()
    first, *others = world.keys
    world.tokens.held[HSMS[0]] = [replace(first, material=aes("other").material), *others]
    scarce = hsmctl(world, "sync", "check", "--min-copies", "3", "-o", "json").document["data"]["scarce"]
    assert [(row["label"], row["copies"]) for row in scarce] == [("db-kek-000", 2)]


def test_a_scheduled_check_waits_for_the_copies_of_a_new_key(tmp_path):
    world = ScheduledWorld.at(tmp_path)
    token = TokenEntry(
        name="main",
        module="/lib/libcloudhsm_pkcs11.so",
        cluster=CLUSTER,
        user="crypto_user",
        password=world.context.password,
    )
    world.context = replace(world.context, tokens=(token,))
    world.tokens.held["main"] = [aes("new")]
    line = ("sync", "check", "--require-keys", "--min-copies")
    assert world.run(*line, "3").code == 0
    world.clock.sleep(60)
    new_key = replace(KEYS[0], reference="0x99", label="new", object_class="secret-key", coverage="inconsistent")
    world.consoles.cluster.keys += (new_key,)
    ran = world.run(*line, "3", "-o", "nagios")
    assert ran.code == 0
    assert "No key has fewer" not in ran.out
    assert world.run(*line, "4").code == 1
    assert world.run("sync", "check", "--min-copies", "3").code == 1
    world.clock.sleep(900)
    assert world.run(*line, "3", "-o", "json").document["data"]["scarce"]
