"""Which HSMs count as holding a copy of a key, for `--min-copies`."""

from dataclasses import replace

from support.command_run import hsmctl
from support.world import HSMS, World, aes


def test_a_key_with_another_value_is_no_copy():
    world = World()
    first, *others = world.keys
    world.tokens.held[HSMS[0]] = [replace(first, material=aes("other").material), *others]
    scarce = hsmctl(world, "sync", "check", "--min-copies", "3", "-o", "json").document["data"]["scarce"]
    assert [(row["label"], row["copies"]) for row in scarce] == [("db-kek-000", 2)]
