"""What a world holds, in a form that is the same for two runs of one command."""

import json
import re
from dataclasses import replace

from support.world import World

_RANDOM = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}|cks-[0-9a-f]+|\b[0-9A-Z]{26}\b|(?<=canary-)[0-9a-f]+")


def state_of(world: World) -> dict[str, str]:
    """AWS, the HSMs, the hosts and the tokens; neither the journal nor what only takes time to settle."""
    passwords = _Passwords()
    stuck, world.plane.stuck = world.plane.stuck, True
    clusters = [_cluster(cluster) for cluster in world.plane.clusters()] if world.plane.held else []
    world.plane.stuck = stuck
    parts = {
        "clusters": clusters,
        "backups": [replace(backup, created=None) for backup in world.plane.backup_list],
        "copies and shares": _copies(world),
        "hsms": _hsms(world.consoles.cluster, passwords),
        "hosts": [world.clients.hosts, world.clients.ca, getattr(world.clients, "ids", ()), world.recovery.files],
        "rules": [getattr(world, "admitted", ()), getattr(world.recovery, "rules", ())],
        "tokens": _tokens(world),
        "holds": sorted(world.estate.held),
    }
    if hasattr(world.consoles, "clone"):
        parts["clone"] = _hsms(world.consoles.clone, passwords)
    if hasattr(world, "stored"):
        # Pending passwords and copies of old ones have a suffix; an attempt may leave them.
        secrets = {name: stages.get("AWSCURRENT") for name, stages in world.stored.secrets.items()}
        stored = {name: text for name, text in (secrets | world.stored.parameters).items() if text and "." not in name}
        parts["passwords"] = {name: passwords[json.loads(text)["password"]] for name, text in sorted(stored.items())}
    if hasattr(world, "kms"):
        world.clock.sleep(1)  # a new key is not shown at once
        parts["kms"] = _kms(world.client)
    if hasattr(world, "host"):
        parts["server"] = sorted((path, getattr(file, "mode", 0)) for path, file in world.host.files.items())
    return {name: _RANDOM.sub("ID", repr(part)) for name, part in parts.items()}


class _Passwords(dict):
    """Numbers passwords, so that it shows which are equal."""

    def __missing__(self, password: str) -> str:
        self[password] = password if password in ("", "correct horse") else f"password {len(self)}"
        return self[password]


def _cluster(cluster) -> tuple:
    state = cluster.state.replace("create_in_progress", "uninitialized").replace("ize_in_progress", "ized")
    hsms = [(hsm.hsm_id, hsm.zone, hsm.address) for hsm in cluster.hsms]
    return cluster.cluster_id, state, hsms, sorted(cluster.tags), cluster.hsm_type, cluster.backup_retention_days


def _copies(world: World) -> tuple:
    copies = {region: len(backups) for region, backups in world.backups.elsewhere.items()}
    return copies, world.backups.policies


def _hsms(cluster, passwords: _Passwords) -> tuple:
    users = {
        hsm: {name: replace(user, password=passwords[user.password]) for name, user in sorted(users.items())}
        for hsm, users in cluster.users.items()
    }
    keys = sorted((key.label, key.object_class, sorted(key.shared.items()), key.differing) for key in cluster.keys)
    anchors = {reference: sorted(hsms) for reference, (_, hsms) in cluster.anchors.items()}
    return users, keys, anchors, cluster.values, str(cluster.enforced), len(cluster.tokens)


def _tokens(world: World) -> dict:
    if hasattr(world.tokens, "real"):
        held = {name: world.tokens.real[name].inventory().keys for name in ("alpha", "beta")}
    else:
        held = world.tokens.held
    return {
        name: sorted((key.identity.label, str(key.identity.object_class), sorted(key.attributes)) for key in keys)
        for name, keys in held.items()
    }


def _kms(client) -> tuple:
    stores = client.describe_custom_key_stores()["CustomKeyStores"]
    keys = [client.describe_key(KeyId=row["KeyId"])["KeyMetadata"] for row in client.list_keys()["Keys"]]
    return (
        [(store["CustomKeyStoreName"], store["ConnectionState"].replace("ING", "ED")) for store in stores],
        [key["KeyState"] for key in keys],
        [alias["AliasName"] for alias in client.list_aliases()["Aliases"]],
    )
