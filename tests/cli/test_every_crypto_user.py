"""Every verb that judges or records a cluster's keys covers all crypto users. A new verb must be added to a list.

The user payments owns a key that is extractable, differs between the HSMs and is missing in a clone. The counts of the
HSMs are equal, so only a login as payments can find it.
"""

from copy import deepcopy
from dataclasses import replace

import click
import pytest
from recorded import declared
from support.access.approval_files import write_key
from support.command_run import hsmctl
from support.host.memory_clients import PointedConsoles
from support.recovery.drill_world import DrillWorld
from support.sync.applications import context_with_passwords, hold_keys, owned_key
from support.token.memory_tokens import FakeToken
from support.world import CLUSTER, HSMS, World, three_hsms

from hsmctl.app.root import root
from hsmctl.sync.rules.replicas.hsm_listings import as_key

CLONE = "cluster-b2b3c4d5e6f"
OWN = owned_key(1, "invoices", "crypto_user")
HEALTHY = owned_key(2, "cards", "payments", attributes={"extractable": True})
FAULTY = replace(HEALTHY, coverage="inconsistent")
EVERY_KEY = "all 2 keys of 2 crypto users"

WHOLE_CLUSTER = (
    ("sync check", "", "cards"),
    ("sync watch", "--count 1", "cards"),
    ("sync evidence", "--out written.json", "1 differing key"),
    ("sync diff", f"{CLUSTER} {CLONE}", "cards"),
    ("metrics write", "written.prom --sync-every 5m --require-keys", "cards"),
    ("key list", "--all-users", "cards"),
    ("key find", "owner:payments", "cards"),
    ("key lint", "--rule KY-01", "cards"),
    ("key inventory", "-o csv", "cards"),
    ("posture check", "--rule KY-01", "cards"),
    ("posture check", "--rule AV-03", "cards"),
    ("posture report", "--out written.html", "cards"),
    ("recovery manifest", "--sign key.pem", "cards"),
    ("backup drill", f"--confirm {CLUSTER[-6:]}", "cards"),
    ("cluster what-if", "", "cards"),
    ("cluster capacity", "", "2 crypto users"),
    ("cluster scale", "--to 2 --dry-run", "cards"),
    ("hsm remove", f"{HSMS[0]} --dry-run", "cards"),
    ("hsm delete", f"{HSMS[0]} --dry-run", "cards"),
    ("hsm replace", f"{HSMS[0]} --dry-run", "cards"),
    ("user delete", "payments --dry-run", "cards"),
    ("doctor", "-o wide", EVERY_KEY),
)
"""Each with its arguments, and what it says if it has listed the key."""
THROUGH_SYNC_CHECK = """
cluster up
config setup
metrics serve
operation resume
ui
"""
"""Verbs that run the services of those above, and need a terminal, a server or a new cluster to do so."""
AS_ONE_USER = """
integration apply|check|guide|plan
key bench|copy|csr|decrypt|delete|derive|disable|enable|encrypt|export|generate|import|issue|mac|rename|rotate
key selfsign|set|share|show|sign|ssh-agent|unshare|unwrap|verify|wrap
key cert export|import|list
key data-key decrypt|generate
kms key import
sync canary|repair
token doctor|list|show
"""
"""Verbs that use, change or show the keys of the user that the operator has chosen."""
WITHOUT_KEYS = """
backup check|copy|delete|inspect|list|release|restore|retain|share|show|undelete|unshare
client add|check|configure|fix|install-ca|list|remove
cluster activate|create|delete|list|modify|show|tag|untag|wait
cluster init csr|run|sign|status|submit|verify
completion|explain|help|status|timeline|version
config check|get-contexts|init|path|set|show|unset|use-context
hsm add|create|list|wait
iam policy
integration list|remove|show
journal accept|verify
kms choose
kms key create|delete|disable|enable|list|undelete|usage
kms store connect|create|delete|disconnect|list|preflight|repair|show
login reset|status
metrics container|cronjob|dashboard|rules|targets|unit
mtls deregister|enforce|register|release|status
net collect|explain|exposure|links|probe
operation abandon|list|show
posture diff|snapshot|verify
quorum delete|register|set|sign|status|token
recovery clean|report
sync dismiss|history|report
sync hold list|release|set
team offline|online|status|unlock
user change-password|create|list|repair|replicate|unlock
user mfa enrol|enroll|remove
"""
"""Verbs whose answer rests on no listing by a crypto user; some show what an earlier check has stored."""


def verbs(table):
    for line in table.strip().splitlines():
        *nouns, names = line.split()
        yield from (" ".join((*nouns, name)) for name in names.split("|"))


def test_every_verb_is_listed_once():
    paths = (path for path, _ in declared.commands(root, click.Context(root), ()))
    tree = [" ".join(path) for path in paths if path[0] not in ("hsmctl", "lab")]
    whole_cluster = {verb for verb, _, _ in WHOLE_CLUSTER}
    assert sorted(tree) == sorted(
        (*whole_cluster, *verbs(THROUGH_SYNC_CHECK), *verbs(AS_ONE_USER), *verbs(WITHOUT_KEYS))
    )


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
