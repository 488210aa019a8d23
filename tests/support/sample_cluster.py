"""The cluster and keys that tests use unless they say otherwise."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from hashlib import sha256

from hsmctl.aws.cluster import Certificates, Cluster, ClusterState, Hsm, HsmState
from hsmctl.token.rules.key import (
    PAIRED,
    Identity,
    Key,
    KeyKind,
    KeySpec,
    Material,
    MaterialKind,
    ObjectClass,
)

NOW = datetime(2026, 11, 23, 2, 10, tzinfo=UTC)
ACCOUNT = "111122223333"
REGION = "eu-central-1"
ZONES = ("eu-central-1a", "eu-central-1b", "eu-central-1c")
CLUSTER = "cluster-a2b3c4d5e6f"
HSMS = ("hsm-aaaaaaaaaaa", "hsm-bbbbbbbbbbb", "hsm-ccccccccccc")
ENDPOINT = "http://127.0.0.1:4599"


def three_hsms() -> Cluster:
    """An ACTIVE cluster with one HSM in each of three zones."""
    return Cluster(
        cluster_id=CLUSTER,
        state=ClusterState.ACTIVE,
        region=REGION,
        hsm_type="hsm2m.medium",
        mode="FIPS",
        network_type="IPV4",
        vpc_id="vpc-0a1b2c3d",
        security_group="sg-0a1b2c3d",
        subnets={zone: f"subnet-{zone[-1]}" for zone in ZONES},
        hsms=tuple(
            hsm(name, zone, f"127.16.{place}.10") for place, (name, zone) in enumerate(zip(HSMS, ZONES, strict=True), 1)
        ),
        created=NOW - timedelta(days=3),
        backup_retention_days=90,
        certificates=Certificates(csr="-----BEGIN CERTIFICATE REQUEST-----\n"),
        tags={"Name": "lab"},
    )


def hsm(hsm_id: str, zone: str, address: str | None, state: HsmState = HsmState.ACTIVE) -> Hsm:
    """One HSM."""
    return Hsm(
        hsm_id=hsm_id,
        state=state,
        zone=zone,
        subnet_id=f"subnet-{zone[-1]}",
        eni_id=f"eni-{hsm_id[-6:]}",
        address=address,
        hsm_type="hsm2m.medium",
    )


def aes(label: str, *, size: str = "256", key_id: bytes = b"", extractable: bool = False) -> Key:
    """An AES key as an HSM lists it."""
    raw = label.encode()
    spec = KeySpec(kind=KeyKind.AES, size=size, label=raw, key_id=key_id or raw[:4], extractable=extractable)
    return made_keys(spec)[0]


def seed_keys(count: int = 5) -> tuple[Key, ...]:
    """The keys on every HSM of a healthy cluster: db-kek-000, db-kek-001, ..."""
    return tuple(aes(f"db-kek-{number:03d}", key_id=number.to_bytes(4, "big")) for number in range(count))


def made_keys(spec: KeySpec) -> tuple[Key, ...]:
    """The objects that a token makes for a specification: a secret key, or a private and a public key."""
    if spec.kind not in PAIRED:
        return (_key(ObjectClass.SECRET, spec, MaterialKind.CHECK_VALUE, "encrypt decrypt"),)
    public = _key(ObjectClass.PUBLIC, spec, MaterialKind.PUBLIC, "verify")
    return (
        _key(ObjectClass.PRIVATE, spec, MaterialKind.MODULUS, "sign"),
        replace(public, identity=public.identity._replace(label=spec.public_label or spec.label)),
    )


def _key(object_class: ObjectClass, spec: KeySpec, kind: MaterialKind, uses: str) -> Key:
    """A key whose fingerprint depends only on its label."""
    bits = int(spec.size) if spec.size.isdigit() else None
    return Key(
        identity=Identity(object_class, spec.key_id, spec.label),
        key_type=spec.kind.upper(),
        bits=bits,
        curve=None if bits else spec.size,
        attributes=frozenset(
            {"token", "private", "sensitive", "modifiable", "destroyable", *uses.split()}
            | ({"extractable"} if spec.extractable else set())
        ),
        material=Material(kind, sha256(spec.label).digest()[:3]),
    )
