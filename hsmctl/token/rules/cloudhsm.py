"""Tells in advance which key operations CloudHSM would refuse, so that a command can fail before any login.

Each check returns a `Limit` with the reason and the fix, or None if nothing known forbids the operation. The source is
the user guide for the PKCS#11 library of SDK 5.18. What it does not document is left to the library to refuse.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from hsmctl.agent.curves import ED25519, NAMES_BY_PARAMS
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.settings.hints import set_token_cluster
from hsmctl.token.rules.hsm_types import CURRENT_TYPE, type_named
from hsmctl.token.rules.key import CLASSES, KEY_TYPES, LONGEST_LABEL, SIZES, KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.key_data import Template
from hsmctl.token.rules.key_purpose import HALVES, USES, possible_uses
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.replica import Replica

_OTHER_TOKEN = "use a token outside CloudHSM: --on NAME"  # noqa: S105 - advice
_LONGEST_GENERIC = 6_400
_SHORTEST_FIPS_GENERIC = 112
_LONGEST_ID = 128
_LONGEST_CERTIFICATE = 32 * 1024


class Limit(NamedTuple):
    """Why CloudHSM cannot do something, and what to do instead."""

    why: str
    fix: str


@dataclass(frozen=True, slots=True)
class CloudHsmToken:
    """Checks operations against the limits of a token of CloudHSM's library, or of an emulated lab HSM."""

    replica: Replica
    """The token or HSM. Its `hsm_type` and `cluster_id` are empty if they are not known."""
    is_fips: Callable[[], bool] = lambda: False
    """Returns whether the cluster is known to be in FIPS mode. It is called only if that matters."""

    def generate_limit(self, spec: KeySpec) -> Limit | None:
        """Return why CloudHSM cannot generate this key, or None."""
        if spec.kind is KeyKind.X25519:
            return Limit(
                "CloudHSM does not support X25519 keys",
                Command(
                    "key generate", "EC", cluster=SAME_CLUSTER, options={"--for": "agree", "--label": Blank("NAME")}
                ),
            )
        hsm_type = type_named(self.replica.hsm_type)
        if spec.kind in (KeyKind.ED25519, KeyKind.ML_DSA) and not hsm_type.has_ed25519_and_ml_dsa:
            return Limit(
                f"{spec.size} requires an {CURRENT_TYPE.name} cluster",
                Command("key generate", "EC", cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}),
            )
        if spec.kind is KeyKind.ML_DSA and _is_lab(self.replica):
            return Limit("the lab does not emulate ML-DSA", f"use a real {CURRENT_TYPE.name} cluster")
        if spec.kind is KeyKind.ED25519 and self.is_fips():
            why = "the cluster is in FIPS mode, and CloudHSM supports Ed25519 only in NON_FIPS mode"
            return Limit(why, Command("key generate", "EC", cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}))
        attributes = spec.attributes or {}
        attribute_limits = (
            _attribute_limit(spec.kind.upper(), kind, attributes.get(half, {})) for kind, half in HALVES.items()
        )
        size_limit = self._size_limit("GENERIC", int(spec.size)) if spec.kind is KeyKind.GENERIC else None
        return size_limit or next(filter(None, attribute_limits), None)

    def import_limit(self, template: Template, bits: int | None = None, curve: str | None = None) -> Limit | None:
        """Return why CloudHSM cannot import or unwrap this object, or None.

        `bits` and `curve` describe a key whose template has no values, as for unwrapping.

        Args:
            template: The PKCS#11 attributes by their names in lower case without CKA_. `class` and `key_type` are
                numbers.
        """
        object_class = CLASSES[int(template["class"])]
        if len(_bytes_attribute(template, "label")) > LONGEST_LABEL:
            return Limit(f"a label on CloudHSM has at most {LONGEST_LABEL} bytes", "choose a shorter label")
        if object_class is ObjectClass.CERTIFICATE:
            return self._certificate_limit(template)
        key_type = KEY_TYPES.get(int(template["key_type"]), "")
        if key_type == "RSA":
            bits = bits or int.from_bytes(_bytes_attribute(template, "modulus")).bit_length()
        elif key_type == "GENERIC":
            bits = bits or 8 * len(_bytes_attribute(template, "value"))
        parameters = _bytes_attribute(template, "ec_params").hex()
        type_limit = _type_limit(key_type, curve or NAMES_BY_PARAMS.get(parameters, parameters))
        return type_limit or self._size_limit(key_type, bits) or _attribute_limit(key_type, object_class, template)

    def mechanism_limit(self, mechanism: Mechanism) -> Limit | None:
        """Return why CloudHSM cannot use this mechanism, or None. RSA_PKCS here means encryption."""
        if mechanism.name == "HKDF_DERIVE":
            return Limit("CloudHSM does not support HKDF", _OTHER_TOKEN)
        if mechanism.mgf not in ("", mechanism.hash):
            return Limit("CloudHSM needs the same hash for the mask (MGF1)", "omit --mgf-hash")
        if mechanism.name == "RSA_PKCS" and self.is_fips():
            return PKCS1_IN_FIPS
        return None

    def wrapping_key_limit(self, public: Template) -> Limit | None:
        """Return why CloudHSM cannot wrap with a partner's RSA public key, or None."""
        if limit := self.import_limit(public):
            return Limit(limit.why, "ask the partner for another key")
        return None

    def change_limit(self) -> Limit | None:
        """Return why the attributes of keys cannot be changed on this token, or None.

        CloudHSM's library cannot change them. cloudhsm-cli can, but must be told the cluster.
        """
        if self.replica.cluster_id:
            return None
        why = f"on CloudHSM this requires cloudhsm-cli, and the token {self.replica.name} has no cluster setting"
        return Limit(why, "add a client host, and " + set_token_cluster(self.replica.name))

    def _size_limit(self, key_type: str, bits: int | None) -> Limit | None:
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

    def _certificate_limit(self, template: Template) -> Limit | None:
        if not type_named(self.replica.hsm_type).stores_certificates:
            return Limit(
                f"certificate storage requires an {CURRENT_TYPE.name} cluster", "keep the certificate in a file"
            )
        if len(_bytes_attribute(template, "value")) > _LONGEST_CERTIFICATE:
            return Limit("CloudHSM stores certificates of at most 32 KB", "keep the certificate in a file")
        if len(_bytes_attribute(template, "id")) > _LONGEST_ID:
            return Limit(f"the id of a certificate on CloudHSM has at most {_LONGEST_ID} bytes", "choose another --id")
        return None


PKCS1_IN_FIPS = Limit("clusters in FIPS mode do not encrypt or decrypt with PKCS#1 v1.5", "--algorithm rsa-oaep")


def is_cloudhsm(replica: Replica) -> bool:
    """Return whether the address names CloudHSM's library or a lab HSM.

    A `cluster_id` is not enough, because another library may stand in for a cluster.
    """
    return _is_lab(replica) or "cloudhsm" in replica.address.partition("?")[0].rpartition("/")[2]


def _is_lab(replica: Replica) -> bool:
    """Return whether this is an HSM of the lab; only those have a `tls:` address."""
    return replica.address.startswith("tls:")


def _bytes_attribute(template: Template, name: str) -> bytes:
    value = template.get(name)
    return value if isinstance(value, bytes) else b""


def _type_limit(key_type: str, curve: str) -> Limit | None:
    if curve == ED25519.name:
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


def _attribute_limit(key_type: str, object_class: ObjectClass, attributes: Mapping[str, object]) -> Limit | None:
    """Return why CloudHSM refuses these attributes for a key of this type and class, or None.

    `derive` is not checked.
    """
    for name in ("private", "sensitive"):
        if attributes.get(name) is False:
            return Limit(f"every key on CloudHSM is {name}", f"omit --attr {name}=false")
    if "copyable" in attributes:
        return Limit("CloudHSM does not support the attribute copyable", "omit --attr copyable")
    if attributes.get("always_authenticate"):
        return Limit("CloudHSM cannot ask for the PIN at every use of a key", _OTHER_TOKEN)
    allowed_uses = (*possible_uses(key_type, object_class), "derive")
    for use in USES:
        if attributes.get(use) and use not in allowed_uses:
            return Limit(f"a {object_class} of the type {key_type} cannot {use}", f"omit --attr {use}=true")
    return None
