"""Every verb that judges or records a cluster's keys covers all crypto users.

The user payments owns a key that is extractable, differs between the HSMs and is missing in a clone. The counts of the
HSMs are equal, so only a login as payments can find it.
"""

from copy import deepcopy
from dataclasses import replace

import pytest
from support.access.approval_files import write_key
from support.command_run import hsmctl
from support.host.memory_clients import PointedConsoles
from support.recovery.drill_world import DrillWorld
from support.sync.applications import context_with_passwords, hold_keys, owned_key
from support.token.memory_tokens import FakeToken
from support.verb_table import CLONE, VERBS
from support.world import CLUSTER, HSMS, World, three_hsms

from hsmctl.sync.rules.listing.hsm_listings import as_key

pytestmark = pytest.mark.extended

OWN = owned_key(1, "invoices", "crypto_user")
HEALTHY = owned_key(2, "cards", "payments", attributes={"extractable": True})
FAULTY = replace(HEALTHY, coverage="inconsistent")
WHOLE_CLUSTER = [(verb, arguments, finding) for verb, row in VERBS.items() for arguments, finding in row.finds.items()]


class OwnKeysToken(FakeToken):
    """Lists only the keys of its user, and no total."""

    def inventory(self, *, skip_unreadable=False):
        inventory = super().inventory()
        labels = {key.label.encode() for key in (OWN, FAULTY) if key.owner == self._user}
        return replace(inventory, keys=tuple(key for key in inventory.keys if key.identity.label in labels), total=None)


def faulty_world(verb, folder, context):
    """The cluster, with what this verb needs in addition."""
    if verb == "backup drill":
        world = DrillWorld(folder)
        hold_keys(world, OWN, HEALTHY)
        world.backup = replace(deepcopy(world.consoles.cluster), keys=(OWN,))
        assert world.sign(context=context).code == 0
        return world
    world = World()
    hold_keys(world, OWN, FAULTY)
    world.tokens.token_for = OwnKeysToken
    world.tokens.held = {CLUSTER: [as_key(OWN), as_key(FAULTY)], CLONE: [as_key(OWN)]}
    if verb == "recovery manifest":
        write_key(folder / "key.pem")
    elif verb == "cluster capacity":  # it lists keys only near a limit
        world.estate.keys = dict.fromkeys(HSMS, (3_000,))
    elif verb == "sync diff":
        original = three_hsms()
        hsms = tuple(replace(hsm, hsm_id=f"{hsm.hsm_id[:-1]}x", address=f"{hsm.address}1") for hsm in original.hsms)
        world.plane.held[CLONE] = replace(original, cluster_id=CLONE, hsms=hsms)
        addresses = {"app1": (original.hsms[0].address,), "app2": (hsms[0].address,)}
        world.consoles = PointedConsoles(world.consoles.cluster, **addresses)
    return world


def answer(verb, arguments, folder, *users):
    """What the verb prints and writes if the context has the passwords of these users."""
    context = context_with_passwords(folder, "admin", *users)
    world = faulty_world(verb, folder, context)
    ran = hsmctl(world, *f"{verb} {arguments}".split(), context=context, folder=folder)
    written = [file.read_text() for file in folder.glob("written.*")]
    return " ".join(" ".join((ran.out, ran.err, *written)).split())


@pytest.mark.parametrize(("verb", "arguments", "finding"), WHOLE_CLUSTER)
def test_the_key_is_found_with_the_password_of_its_owner(verb, arguments, finding, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert finding in answer(verb, arguments, tmp_path, "payments")


@pytest.mark.parametrize(("verb", "arguments", "finding"), WHOLE_CLUSTER)
def test_without_that_password_the_owner_is_named(verb, arguments, finding, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    text = answer(verb, arguments, tmp_path)
    assert finding not in text
    assert "of payments" in text
