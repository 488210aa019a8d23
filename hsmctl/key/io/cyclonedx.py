"""Writes a token's objects as a CycloneDX 1.6 cryptographic bill of materials (CBOM), for `key inventory`.

The document holds no secrets: only names, types, sizes and permitted uses. It is built with `cyclonedx-python-lib`, an
optional extra, so this module is imported only when it is needed.
"""

from collections.abc import Sequence
from datetime import datetime

from cyclonedx.model import Property
from cyclonedx.model.bom import Bom
from cyclonedx.model.component import Component, ComponentType
from cyclonedx.model.crypto import (
    AlgorithmProperties,
    CertificateProperties,
    CryptoAssetType,
    CryptoFunction,
    CryptoPrimitive,
    CryptoProperties,
    RelatedCryptoMaterialProperties,
    RelatedCryptoMaterialState,
    RelatedCryptoMaterialType,
)
from cyclonedx.output import make_outputter
from cyclonedx.schema import OutputFormat, SchemaVersion

from hsmctl import __version__
from hsmctl.agent.curves import curve_named
from hsmctl.token.rules.key import Key, ObjectClass, text
from hsmctl.token.rules.pkcs11_uri import exact_uris

_MATERIALS = {
    ObjectClass.PRIVATE: "private-key",
    ObjectClass.PUBLIC: "public-key",
    ObjectClass.SECRET: "secret-key",
}
_PRIMITIVES = {
    "RSA": "pke",
    "EC": "signature",
    "EDWARDS": "signature",
    "ML-DSA": "signature",
    "AES": "block-cipher",
    "DES3": "block-cipher",
}
_FUNCTIONS = {
    "encrypt": "encrypt",
    "decrypt": "decrypt",
    "sign": "sign",
    "verify": "verify",
    "wrap": "encapsulate",
    "unwrap": "decapsulate",
    "derive": "keyderive",
}


def cyclonedx_document(token: str, keys: Sequence[Key], moment: datetime, covers: str = "") -> bytes:
    """Return the CBOM of the token named `token` as JSON.

    Args:
        covers: A sentence that says whose keys are included; empty to leave it out.
    """
    bom = Bom()
    if covers:
        bom.metadata.properties.add(Property(name="hsmctl:covers", value=covers))
    bom.metadata.timestamp = moment
    bom.metadata.component = Component(type=ComponentType.DEVICE, name=token, bom_ref=f"token:{token}")
    bom.metadata.tools.components.add(Component(type=ComponentType.APPLICATION, name="hsmctl", version=__version__))
    algorithms: dict[str, Component] = {}
    uri = exact_uris(keys)
    for index, key in enumerate(keys):
        if key.identity.object_class in _MATERIALS:
            bom.components.add(_key_component(key, uri(key), index, _algorithm_component(key, algorithms)))
        elif key.identity.object_class is ObjectClass.CERTIFICATE:
            bom.components.add(_certificate_component(key, uri(key), index))
    bom.components.update(algorithms.values())
    bom.register_dependency(bom.metadata.component, bom.components)
    return make_outputter(bom, OutputFormat.JSON, SchemaVersion.V1_6).output_as_string(indent=2).encode()


def _key_component(key: Key, uri: str, index: int, algorithm: Component) -> Component:
    """Describe a key as a component. Its reference is its `index`, because two keys may share all their names."""
    related = RelatedCryptoMaterialProperties(
        type=RelatedCryptoMaterialType(_MATERIALS[key.identity.object_class]),
        id=key.identity.key_id.hex() or None,
        state=RelatedCryptoMaterialState.ACTIVE,
        algorithm_ref=algorithm.bom_ref,
        size=key.bits,
    )
    attributes = [Property(name="hsmctl:attributes", value=" ".join(sorted(key.attributes)))]
    if key.owner:
        attributes.append(Property(name="hsmctl:owner", value=key.owner))
    return Component(
        type=ComponentType.CRYPTOGRAPHIC_ASSET,
        name=text(key.identity.label) or "(no label)",
        bom_ref=f"key:{index}",
        description=uri,
        properties=attributes,
        crypto_properties=CryptoProperties(
            asset_type=CryptoAssetType.RELATED_CRYPTO_MATERIAL, related_crypto_material_properties=related
        ),
    )


def _primitive(key: Key) -> str:
    """Return CycloneDX's primitive for a key. Some tokens list X25519 keys as Edwards keys, but they cannot sign."""
    if key.key_type == "GENERIC" or key.key_type.endswith("HMAC"):
        return "mac"
    if not curve_named(key.curve).signs:
        return "key-agree"
    return _PRIMITIVES.get(key.key_type, "unknown")


def _algorithm_component(key: Key, algorithms: dict[str, Component]) -> Component:
    """Return the component that all keys of this type, size and uses share; a new one is added to `algorithms`."""
    functions = sorted({_FUNCTIONS[use] for use in key.attributes if use in _FUNCTIONS})
    name = key.algorithm or "unknown"
    reference = f"algorithm:{name}:{'+'.join(functions)}"
    if reference not in algorithms:
        size = str(key.bits) if key.bits else None
        properties = AlgorithmProperties(
            primitive=CryptoPrimitive(_primitive(key)),
            parameter_set_identifier=size,
            curve=key.curve,
            crypto_functions=[CryptoFunction(function) for function in functions],
        )
        algorithms[reference] = Component(
            type=ComponentType.CRYPTOGRAPHIC_ASSET,
            name=name,
            bom_ref=reference,
            crypto_properties=CryptoProperties(asset_type=CryptoAssetType.ALGORITHM, algorithm_properties=properties),
        )
    return algorithms[reference]


def _certificate_component(key: Key, uri: str, index: int) -> Component:
    return Component(
        type=ComponentType.CRYPTOGRAPHIC_ASSET,
        name=text(key.identity.label) or "(no label)",
        bom_ref=f"certificate:{index}",
        description=uri,
        crypto_properties=CryptoProperties(
            asset_type=CryptoAssetType.CERTIFICATE,
            certificate_properties=CertificateProperties(certificate_format="X.509"),
        ),
    )
