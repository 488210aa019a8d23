"""A check shows the key-reference of a key that its label does not identify."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.key.clones import key
from support.world import World

from hsmctl.base.errors import ExitCode
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.sync.rules.replicas.compared_key import compare_key


@pytest.mark.parametrize(("other_label", "name"), [("web", "web (0x22) differs"), ("other", "web differs")])
def test_a_finding_has_the_reference_if_another_key_has_the_label(tmp_path, other_label, name):
    world = World()
    world.consoles.cluster.keys = (key(0x11, other_label), key(0x22, "web", differing=("sign",)))
    assert name in hsmctl(world, "sync", "check", "--via", "login", folder=tmp_path).out


@pytest.mark.parametrize("label", ["", "web"])
@pytest.mark.parametrize(("reference", "name"), [("0x22", "0x22"), ("", "fingerprint:22")])
def test_a_comparison_names_the_one_of_several_namesakes_that_differs(label, reference, name):
    everywhere = as_key(key(0x11, label))
    missing = replace(as_key(key(0x22, label)), reference=reference)
    row = compare_key(missing.identity, [(everywhere, missing), (everywhere,), None], frozenset())
    assert row.exact_names == (name,)


def test_the_label_that_also_stands_for_differing_labels_passes_with_a_note(tmp_path):
    world = World()
    world.consoles.cluster.keys = (key(0x22, "inconsistent"),)
    check = hsmctl(world, "sync", "check", "--via", "login", folder=tmp_path)
    assert "key rename 0x22 NEW" in check.out
    assert check.code == ExitCode.OK
