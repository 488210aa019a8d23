"""The token agent's operation `probe`, which tests which mechanisms of a token work, for `token doctor`.

A token may list mechanisms that fail, and support some that it does not list, so each is tried once. Only session keys
are used, which disappear with the session; no stored object is touched. For each type of key, a generator creates a key
and yields the attempts that use it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from hsmctl.agent.ckr import Refused
from hsmctl.agent.curves import EC_CURVES, ED25519
from hsmctl.agent.inventory import Module, ModuleSession, TokenOperation
from hsmctl.agent.operations_create import absent_uses, derived_defaults, generate_ed25519
from hsmctl.agent.operations_mechanism import offers, prepare_mechanism
from hsmctl.agent.operations_token import ckr_of, open_session
from hsmctl.agent.operations_use import use_key, verify_with
from hsmctl.agent.proof import ecdsa_input

if TYPE_CHECKING:
    import pkcs11

_DATA = bytes(range(32))
_IV = {"iv": bytes(16).hex()}
_GCM = {"tag_bits": 128}
_PSS = {"hash": "sha256", "salt": 32}
_SYMMETRIC: tuple[Mapping[str, Any], ...] = (
    *({"name": name, **_IV} for name in ("AES_CBC", "AES_CBC_PAD", "AES_CTR")),
    {"name": "AES_GCM", **_GCM},
    {"name": "AES_ECB"},
)
_CLOUDHSM_WRAPS = ("CLOUDHSM_AES_KEY_WRAP_NO_PAD", "CLOUDHSM_AES_KEY_WRAP_ZERO_PAD")
_RSA: tuple[Mapping[str, Any], ...] = (
    {"name": "RSA_PKCS"},
    {"name": "SHA256_RSA_PKCS"},
    {"name": "RSA_PKCS_PSS", **_PSS},
)
_OAEP: tuple[Mapping[str, Any], ...] = (
    {"name": "RSA_PKCS_OAEP", "hash": "sha256"},
    {"name": "RSA_PKCS_OAEP", "hash": "sha1"},
)
_HMACS = ("SHA_1_HMAC", "SHA256_HMAC", "SHA384_HMAC", "SHA512_HMAC")

Try = tuple[str, str, Callable[[], bool]]
"""A mechanism, the key type it is tried with, and the attempt, which returns whether the result was correct."""


def probe(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:  # noqa: ARG001 - an operation
    """Try each mechanism, and reply in `tried` with one `{"mechanism", "on", "ended"}` for each attempt.

    `on` describes the key. `ended` is `ok`, `wrong` for a wrong output, or the name of the return value. Here and
    below, `token` is a session of python-pkcs11, and `offers` tells whether its token lists a mechanism.
    """
    with open_session(module, session) as token:
        return {"tried": [_run_attempt(*attempt) for attempt in _attempts(module, token)]}


PROBES: Mapping[str, TokenOperation] = {"probe": probe}


def _run_attempt(name: str, key_description: str, attempt: Callable[[], bool]) -> dict[str, str]:
    from pkcs11 import PKCS11Error

    try:
        outcome = "ok" if attempt() else "wrong"
    except PKCS11Error as error:
        outcome = ckr_of(error)
    except Refused as refused:
        outcome = refused.ckr
    return {"mechanism": name, "on": key_description, "ended": outcome}


def _attempts(module: Module, token: pkcs11.Session) -> Iterator[Try]:
    yield from _aes_attempts(module, token)
    yield from _hmac_attempts(token)
    yield from _rsa_attempts(module, token)
    for curve in EC_CURVES:
        yield from _curve_attempts(token, curve)
    yield from _ed25519_attempts(token)


def _try_generate(generate: Callable[[], Any]) -> tuple[Any, Callable[[], bool]]:
    """Generate a key, and return it with an attempt that succeeds; or None with one that raises the error."""
    from pkcs11 import PKCS11Error

    try:
        key = generate()
    except PKCS11Error as error:
        generation_error = error

        def fail() -> bool:
            raise generation_error

        return None, fail
    return key, lambda: True


def _aes_attempts(module: Module, token: pkcs11.Session) -> Iterator[Try]:
    from pkcs11 import Attribute, KeyType, MechanismFlag

    uses = MechanismFlag.ENCRYPT | MechanismFlag.DECRYPT | MechanismFlag.SIGN | MechanismFlag.VERIFY
    uses |= MechanismFlag.WRAP | MechanismFlag.UNWRAP
    template = {Attribute.EXTRACTABLE: True}
    key, attempt = _try_generate(lambda: token.generate_key(KeyType.AES, 256, capabilities=uses, template=template))
    yield "AES_KEY_GEN", "AES-256", attempt
    if key is None:
        return
    for mechanism in _SYMMETRIC:
        yield str(mechanism["name"]), "AES-256", partial(_can_decrypt, module, key, mechanism)
    yield "AES_CMAC", "AES-256", lambda: _can_sign(key, key, {"name": "AES_CMAC"})
    # CloudHSM lists the standard key wraps and refuses them; hsmctl uses its vendor wraps there.
    for name in (
        _CLOUDHSM_WRAPS
        if offers(token, _CLOUDHSM_WRAPS[-1])
        else ("AES_KEY_WRAP", "AES_KEY_WRAP_PAD", *_CLOUDHSM_WRAPS)
    ):
        yield name, "AES-256", partial(_can_wrap, module, key, name)


def _hmac_attempts(token: pkcs11.Session) -> Iterator[Try]:
    from pkcs11 import KeyType, MechanismFlag

    uses = MechanismFlag.SIGN | MechanismFlag.VERIFY
    # On CloudHSM this removes the usage attributes that it refuses for such a key, even if they are false.
    template = absent_uses(token, KeyType.GENERIC_SECRET)
    key, attempt = _try_generate(
        lambda: token.generate_key(KeyType.GENERIC_SECRET, 512, capabilities=uses, template=template)
    )
    yield "GENERIC_SECRET_KEY_GEN", "512 bits", attempt
    for name in _HMACS if key else ():
        yield name, "512 bits", partial(_can_sign, key, key, {"name": name})


def _rsa_attempts(module: Module, token: pkcs11.Session) -> Iterator[Try]:
    from pkcs11 import KeyType

    pair, attempt = _try_generate(lambda: token.generate_keypair(KeyType.RSA, 2048))
    yield "RSA_PKCS_KEY_PAIR_GEN", "RSA-2048", attempt
    if pair is None:
        return
    public, private = pair
    for mechanism in _RSA:
        yield str(mechanism["name"]), "RSA-2048", partial(_can_sign, private, public, mechanism)
    for mechanism in _OAEP:
        yield (
            "RSA_PKCS_OAEP",
            f"RSA-2048 {mechanism['hash']}",
            partial(_can_decrypt, module, public, mechanism, private),
        )


def _curve_attempts(token: pkcs11.Session, curve: str) -> Iterator[Try]:
    from pkcs11 import Attribute, KeyType

    def make() -> Any:  # noqa: ANN401 - python-pkcs11's pair
        parameters = token.create_domain_parameters(KeyType.EC, {Attribute.EC_PARAMS: EC_CURVES[curve].oid}, local=True)
        return parameters.generate_keypair()

    pair, attempt = _try_generate(make)
    yield "EC_KEY_PAIR_GEN", curve, attempt
    if pair is None:
        return
    public, private = pair
    yield (
        "ECDSA",
        curve,
        lambda: _can_sign(private, public, {"name": "ECDSA"}, ecdsa_input(_DATA, EC_CURVES[curve].oid.hex())),
    )
    point = public[Attribute.EC_POINT].hex()
    yield "ECDH1_DERIVE", curve, lambda: _can_derive(private, point)


def _ed25519_attempts(token: pkcs11.Session) -> Iterator[Try]:
    def attempt(name: str) -> bool:
        public, private = generate_ed25519(token, {})
        return _can_sign(private, public, {"name": name})

    yield from (
        (name, ED25519.name, partial(attempt, name)) for name in ("EDDSA", "CLOUDHSM_EDDSA") if offers(token, name)
    )


def _can_decrypt(module: Module, key: Any, mechanism: Mapping[str, Any], other: Any = None) -> bool:  # noqa: ANN401 - python-pkcs11's keys
    """Encrypt the test data with `key`, and return whether `other`, by default the same key, decrypts it."""
    prepared = prepare_mechanism(mechanism)
    ciphertext = use_key(module, key, "encrypt", prepared, _DATA)
    with_iv = prepare_mechanism({**mechanism, **prepared.reply_fields})  # CloudHSM generates the IV of GCM
    return bool((other or key).decrypt(ciphertext, **with_iv.arguments) == _DATA)


def _can_wrap(module: Module, key: Any, name: str) -> bool:  # noqa: ANN401 - python-pkcs11's key
    """Return whether the key can wrap itself with this mechanism."""
    mechanism = prepare_mechanism({"name": name})
    return bool(module.direct.wrap(key.session.handle, mechanism.packed(), key.handle, key.handle))


def _can_sign(key: Any, public: Any, mechanism: Mapping[str, Any], data: bytes = _DATA) -> bool:  # noqa: ANN401 - python-pkcs11's keys
    """Sign the data with `key`, and return whether `public` verifies the signature."""
    signature = key.sign(data, **prepare_mechanism(mechanism).arguments)
    return verify_with(public, prepare_mechanism(mechanism), data, signature)


def _can_derive(private: Any, point: str) -> bool:  # noqa: ANN401 - python-pkcs11's key
    """Return whether ECDH with this public point derives an AES key."""
    from pkcs11 import KeyType

    mechanism = prepare_mechanism({"name": "ECDH1_DERIVE", "public": point})
    template = derived_defaults(private.session, KeyType.AES)
    return private.derive_key(KeyType.AES, 192, capabilities=0, template=template, **mechanism.arguments) is not None
