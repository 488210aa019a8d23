"""A test world with keys whose labels contain markup, formulas, control characters and invalid UTF-8."""

from dataclasses import replace

from support.world import HSMS, World, aes


def hostile() -> World:
    """Every HSM holds the same six keys; the first is extractable."""
    labels = ["=cmd()", "a[/x]b", "line\nbreak", "\x1b[31mred", "x" * 4096]
    keys = [aes(label, extractable=not place) for place, label in enumerate(labels)]
    keys.append(replace(keys[1], identity=keys[1].identity._replace(label=b"\xff\xfe")))
    world = World(keys=keys)
    for name in HSMS:
        world.tokens.held[name] = list(keys)
    return world
