"""A cluster as people run it: an ordinary context, passwords in Secrets Manager, two client hosts, and one token."""

import json
from dataclasses import replace
from hashlib import sha256

from support.aws.memory_secrets import MemorySecrets
from support.host.memory_clients import ADMIN_PASSWORD, MemoryCluster, MemoryConsoles, Stored
from support.kms.kms_world import KmsWorld
from support.recovery.memory_recovery import MemoryRecovery
from support.world import CLUSTER, HSMS, World, aes, aws_context

from hsmctl.agent.curves import curve_named
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import ClientEntry, TokenEntry
from hsmctl.cluster.rules.admission import ClientOrigin, InboundRule, rule_description
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.token.rules.key_purpose import USES

HOSTS = {"app1": "10.0.0.1", "app2": "10.0.0.2"}
_FLAGS = (*USES, "extractable", "sensitive", "modifiable", "destroyable", "trusted")
CONTEXT = replace(
    aws_context(),
    canary=True,
    password=Source(SourceKind.SECRETS_MANAGER, ("hsm/crypto_user",)),
    passwords={
        "admin": Source(SourceKind.SECRETS_MANAGER, ("hsm/admin",)),
        "ann": Source(SourceKind.PARAMETER, ("/hsm/ann",)),
    },
    clients=tuple(ClientEntry(name=name, host=name, source=address) for name, address in HOSTS.items()),
)
WITH_TOKEN = replace(CONTEXT, tokens=(TokenEntry(name="dev", module="/lib/libsofthsm2.so"),))
"""Also a token that belongs to no cluster."""


def usable(label: str, *more: str):
    """An AES key that can be changed, with further attributes."""
    key = aes(label, key_id=sha256(label.encode()).digest()[:4])
    return replace(key, attributes=key.attributes | {"modifiable", "destroyable", *more})


class ClusterOfToken(MemoryCluster):
    """Its cloudhsm-cli lists and changes the keys of a token; `other_keys` are those that the token does not show."""

    def __init__(self, token: list, addresses: tuple[str, ...]) -> None:
        self.token = token
        self.changes: dict[str, dict] = {}
        """By key-reference, the fields of a report that PKCS#11 does not show."""
        self._reports: dict[str, ReportedKey] = {}
        """A session finds the report that it changes by identity."""
        super().__init__(HSMS, addresses)

    @property
    def keys(self) -> tuple[ReportedKey, ...]:
        return (*map(self.report, self.token), *self.other_keys)

    @keys.setter
    def keys(self, reports) -> None:
        by_reference = {report.reference: report for report in reports}
        for index, key in enumerate(self.token):
            if report := by_reference.pop(self.report(key).reference, None):
                self.changes.setdefault(report.reference, {}).update(shared=report.shared, differing=report.differing)
                flags = {flag for flag in _FLAGS if report.attributes[flag] is True}
                self.token[index] = replace(
                    key,
                    identity=key.identity._replace(label=report.label.encode()),
                    attributes=key.attributes.difference(_FLAGS) | flags,
                )
        self.other_keys = tuple(by_reference.values())

    def report(self, key) -> ReportedKey:
        object_class, key_id, label = key.identity
        reference = "0x" + sha256(object_class.encode() + key_id + key.material.digest).hexdigest()[:16]
        names = {"class": object_class, "id": f"0x{key_id.hex()}", "label": label.decode(), "key-reference": reference}
        if key.curve:
            names["curve"] = curve_named(key.curve).cli_names[0]
        elif key.bits and object_class == "secret-key":
            names["key-length-bytes"] = key.bits // 8
        elif key.bits:
            names["modulus-size-bits"] = key.bits
        report = ReportedKey(
            reference=reference,
            label=label.decode(),
            key_type=key.key_type.lower(),
            object_class=object_class,
            check_value=f"0x{key.material.digest.hex()}",
            coverage="full",
            owners={"crypto_user": "full"},
            use_quorum=0,
            attributes=names | {flag: flag in key.attributes for flag in _FLAGS},
        )
        report = replace(report, **self.changes.get(reference, {}))
        return self._reports.setdefault(repr(report), report)


class SecurityGroup(MemoryRecovery):
    """Knows where the client hosts are, and who added a rule."""

    def __init__(self) -> None:
        super().__init__()
        self.rules: list[InboundRule] = []

    def origins(self, region, source):
        return (ClientOrigin(prefix=f"{source}/32"),)

    def prefixes(self, source, region):
        return (f"{source}/32",)

    def sources(self, cluster):
        return tuple(rule.peer for rule in self.rules)

    def inbound_rules(self, cluster):
        return tuple(self.rules)

    def admit(self, cluster, peers, host=""):
        self.rules += (InboundRule(peer=peer, description=rule_description(host)) for peer in peers)

    def revoke(self, cluster, rule):
        self.rules.remove(rule)


def make_ordinary(world: World) -> World:
    """Give a world the keys `data` and `kek`, the user `ann`, and all that `CONTEXT` names."""
    world.context = replace(CONTEXT, customer_ca=getattr(world, "context", CONTEXT).customer_ca)
    world.tokens.held = {CLUSTER: [usable("data", "extractable"), usable("kek", "wrap", "unwrap", "derive")]}
    world.tokens.replicate = False
    world.estate.keys = dict.fromkeys(HSMS, (2.0,))
    cluster = ClusterOfToken(world.tokens.held[CLUSTER], world.consoles.cluster.addresses)
    cluster.each(lambda users: users.update(ann=Stored("crypto-user", ADMIN_PASSWORD)))
    world.consoles = MemoryConsoles(cluster, *HOSTS)
    world.stored = MemorySecrets()
    world.aws.client = lambda *_: world.stored
    for user in ("admin", "crypto_user"):
        world.stored.secrets[f"hsm/{user}"] = {"AWSCURRENT": _stored_password(user)}
    world.stored.parameters["/hsm/ann"] = _stored_password("ann")
    world.recovery = SecurityGroup()
    for name, address in HOSTS.items():
        world.recovery.admit(None, [f"{address}/32"], name)
    return world


def ordinary(folder) -> World:
    return make_ordinary(World())


def with_kms(folder) -> KmsWorld:
    return make_ordinary(KmsWorld(folder))


def _stored_password(user: str) -> str:
    return json.dumps({"username": user, "password": ADMIN_PASSWORD})
