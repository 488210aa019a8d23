"""What CloudHSM cannot do, as far as that is known without a login (user guide, PKCS#11 library of SDK 5.18).

Each function gives the reason and the fix, or None. What is not documented is left to the library to refuse.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.settings.hints import set_token_cluster
from hsmctl.token.rules.key import CLASSES, CURVES, KEY_TYPES, LONGEST_LABEL, SIZES, KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.key_data import Template
from hsmctl.token.rules.key_purpose import HALVES, USES, possible_uses
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.replica import Replica

_OTHER_TOKEN = "use a token outside CloudHSM: --on NAME"  # noqa: S105 - advice
_LONGEST_GENERIC = 6_400
_SHORTEST_FIPS_GENERIC = 112
_LONGEST_ID = 128
_LONGEST_CERTIFICATE = 32 * 1024
_FIRST_TYPE = "hsm1.medium"


class Limit(NamedTuple):
    """Why CloudHSM cannot do something, and what to do instead."""

    why: str
    fix: str


@dataclass(frozen=True, slots=True)
class CloudHsm:
    """A token of CloudHSM's library, or an HSM of a lab."""

    replica: Replica
    is_fips: Callable[[], bool] = lambda: False
    """Whether the cluster is known to be in FIPS mode; asked only if it matters."""

    def generating(self, spec: KeySpec) -> Limit | None:
        """Why it cannot generate this key."""
        if spec.kind is KeyKind.X25519:
            return Limit(
                "CloudHSM does not support X25519 keys",
                Command(
                    "key generate", "EC", cluster=SAME_CLUSTER, options={"--for": "agree", "--label": Blank("NAME")}
                ),
            )
        if spec.kind in (KeyKind.ED25519, KeyKind.ML_DSA) and self.replica.hsm_type == _FIRST_TYPE:
            return Limit(
                f"{spec.size} requires an hsm2m.medium cluster",
                Command("key generate", "EC", cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}),
            )
        if spec.kind is KeyKind.ML_DSA and _is_lab(self.replica):
            return Limit("the lab does not emulate ML-DSA", "use a real hsm2m.medium cluster")
        if spec.kind is KeyKind.ED25519 and self.is_fips():
            why = "the cluster is in FIPS mode, and CloudHSM supports Ed25519 only in NON_FIPS mode"
            return Limit(why, Command("key generate", "EC", cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}))
        attributes = spec.attributes or {}
        found = (_attributes(spec.kind.upper(), kind, attributes.get(half, {})) for kind, half in HALVES.items())
        size = self._size("GENERIC", int(spec.size)) if spec.kind is KeyKind.GENERIC else None
        return size or next(filter(None, found), None)

    def storing(self, template: Template, bits: int | None = None, curve: str | None = None) -> Limit | None:
        """Why it cannot import or unwrap this object; `bits` and `curve` are for a template without values."""
        object_class = CLASSES[int(template["class"])]
        if len(_bytes(template, "label")) > LONGEST_LABEL:
            return Limit(f"a label on CloudHSM has at most {LONGEST_LABEL} bytes", "choose a shorter label")
        if object_class is ObjectClass.CERTIFICATE:
            return self._certificate(template)
        key_type = KEY_TYPES.get(int(template["key_type"]), "")
        if key_type == "RSA":
            bits = bits or int.from_bytes(_bytes(template, "modulus")).bit_length()
        elif key_type == "GENERIC":
            bits = bits or 8 * len(_bytes(template, "value"))
        parameters = _bytes(template, "ec_params").hex()
        unknown = _unknown_type(key_type, curve or CURVES.get(parameters, parameters))
        return unknown or self._size(key_type, bits) or _attributes(key_type, object_class, template)

    def using(self, mechanism: Mechanism) -> Limit | None:
        """Why it cannot use this mechanism; RSA_PKCS stands for encryption."""
        if mechanism.name == "HKDF_DERIVE":
            return Limit("CloudHSM does not support HKDF", _OTHER_TOKEN)
        if mechanism.mgf not in ("", mechanism.hash):
            return Limit("CloudHSM needs the same hash for the mask (MGF1)", "omit --mgf-hash")
        if mechanism.name == "RSA_PKCS" and self.is_fips():
            return PKCS1_IN_FIPS
        return None

    def wrapping_with(self, public: Template) -> Limit | None:
        """Why it cannot wrap with a partner's RSA public key."""
        if limit := self.storing(public):
            return Limit(limit.why, "ask the partner for another key")
        return None

    def changing(self) -> Limit | None:
        """Why it cannot change attributes of keys."""
        if self.replica.cluster_id:
            return None
        why = f"on CloudHSM this requires cloudhsm-cli, and the token {self.replica.name} has no cluster setting"
        return Limit(why, "add a client host, and " + set_token_cluster(self.replica.name))

    def _size(self, key_type: str, bits: int | None) -> Limit | None:
        if bits and key_type == "RSA" and str(bits) not in SIZES[KeyKind.RSA]:
            why = f"the key has {bits} bits, and CloudHSM takes RSA keys of 2048 to 4096 bits, in steps of 256"
            return Limit(
                why,
                "create a new key: "
                + Command("key generate", "RSA", cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}),
            )
        fix = "create a new key: " + Command(
            "key generate", "GENERIC", cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}
        )
        if bits and key_type == "GENERIC" and bits > _LONGEST_GENERIC:
            return Limit(f"the key has {bits} bits, and CloudHSM takes at most {_LONGEST_GENERIC}", fix)
        if bits and key_type == "GENERIC" and bits < _SHORTEST_FIPS_GENERIC and self.is_fips():
            return Limit(f"the key has {bits} bits, and FIPS mode needs at least {_SHORTEST_FIPS_GENERIC}", fix)
        return None

    def _certificate(self, template: Template) -> Limit | None:
        if self.replica.hsm_type == _FIRST_TYPE:
            return Limit("certificate storage requires an hsm2m.medium cluster", "keep the certificate in a file")
        if len(_bytes(template, "value")) > _LONGEST_CERTIFICATE:
            return Limit("CloudHSM stores certificates of at most 32 KB", "keep the certificate in a file")
        if len(_bytes(template, "id")) > _LONGEST_ID:
            return Limit(f"the id of a certificate on CloudHSM has at most {_LONGEST_ID} bytes", "choose another --id")
        return None


PKCS1_IN_FIPS = Limit("clusters in FIPS mode do not encrypt or decrypt with PKCS#1 v1.5", "--algorithm rsa-oaep")


def is_cloudhsm(replica: Replica) -> bool:
    """Whether the address shows CloudHSM's library or a lab; another library may only stand in for a cluster."""
    return _is_lab(replica) or "cloudhsm" in replica.address.partition("?")[0].rpartition("/")[2]


def _is_lab(replica: Replica) -> bool:
    return replica.address.startswith("tls:")


def _bytes(template: Template, name: str) -> bytes:
    value = template.get(name)
    return value if isinstance(value, bytes) else b""


def _unknown_type(key_type: str, curve: str) -> Limit | None:
    if curve == "Ed25519":
        return Limit(
            "CloudHSM cannot import Ed25519 keys",
            "in NON_FIPS mode, create one: "
            + Command("key generate", "ED25519", cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}),
        )
    if key_type not in ("RSA", "EC", "AES", "DES3", "GENERIC", "ML-DSA"):
        return Limit(f"CloudHSM does not support {curve or key_type} keys", _OTHER_TOKEN)
    if curve and curve not in SIZES[KeyKind.EC]:
        return Limit(f"CloudHSM supports only the curves {', '.join(SIZES[KeyKind.EC])}", _OTHER_TOKEN)
    return None


def _attributes(key_type: str, object_class: ObjectClass, asked: Mapping[str, object]) -> Limit | None:
    for name in ("private", "sensitive"):
        if asked.get(name) is False:
            return Limit(f"every key on CloudHSM is {name}", f"omit --attr {name}=false")
    if "copyable" in asked:
        return Limit("CloudHSM does not support the attribute copyable", "omit --attr copyable")
    if asked.get("always_authenticate"):
        return Limit("CloudHSM cannot ask for the PIN at every use of a key", _OTHER_TOKEN)
    able = (*possible_uses(key_type, object_class), "derive")
    for use in USES:
        if asked.get(use) and use not in able:
            return Limit(f"a {object_class} of the type {key_type} cannot {use}", f"omit --attr {use}=true")
    return None
