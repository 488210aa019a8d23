"""Stores what a sync check stores about a missing key."""

from support.world import NOW

from hsmctl.state.remember import store
from hsmctl.state.rules.observation import Observation, Scope, SeenKey, StoredFinding, keys_of


def missing(label, reference="0x0000000000000007"):
    key = SeenKey(label=label, reference=reference, object_class="secret-key")
    says = f"{label} is missing"
    return StoredFinding(
        subject=keys_of("crypto_user"), problem_id="1", says=says, name=label, key=key, is_partial=True
    )


def report(history, cluster_id, finding):
    store(history, cluster_id, [Observation(at=NOW, scope=Scope(), findings=(finding,))])
