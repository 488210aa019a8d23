"""Exports what is not secret: public keys, certificates, JSON Web Keys, and references to private keys.

The name of a private key gives its public key; secret keys are refused. The public methods take `replicas`, the HSMs or
tokens to try in turn, and also return the first named object, for the command's output.
"""

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.agent.curves import ED25519
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.text_format import shell_word
from hsmctl.connection import Service
from hsmctl.key.finding.public_keys import public_key_of
from hsmctl.key.io.jwk import jwk_with_metadata
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.io.public_keys import load_public_key
from hsmctl.key.using.certificates import renewal_warnings
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch, pair_of
from hsmctl.token.rules.key import Key, ObjectClass, text
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_purpose import USES
from hsmctl.token.rules.pkcs11_uri import uri_of
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import find_one

_SEARCHED_CLASSES = (ObjectClass.PUBLIC, ObjectClass.PRIVATE, ObjectClass.CERTIFICATE, ObjectClass.SECRET)


class KeyExport(Service):
    """Reads objects of a token for other programs.

    Each method reads the first of `replicas` that answers; `seconds` is the time limit for that.
    """

    def export_public(
        self, replicas: Sequence[Replica], names: Sequence[KeyName], encoding: str, *, seconds: float
    ) -> tuple[Key, bytes, tuple[str, ...]]:
        """Encode the public keys or certificates of `names` as the content of one file.

        Return the first object, that content, and warnings about certificates for which a newer one is stored.

        Raises UsageError if an object is secret, or cannot be written in this format.

        Args:
            encoding: The file's format: "pem", "der" or "ssh".
        """

        def encode_objects(replica: Replica, token: Token) -> tuple[Key, bytes, tuple[str, ...]]:
            keys = [_find_exportable(replica, token, name) for name in names]
            search = KeySearch.for_token(token)
            warnings: tuple[str, ...] = ()
            for key in keys:
                if key.identity.object_class is ObjectClass.CERTIFICATE:
                    warnings += renewal_warnings(search.find_certificates(), key, key.der, self.clock.now())
            return keys[0], b"".join(_encode_public_part(token, key, encoding) for key in keys), warnings

        return self.connection.token_opener.read(replicas, seconds, encode_objects)

    def web_keys(
        self, replicas: Sequence[Replica], names: Sequence[KeyName], *, kid: str, algorithm: str, seconds: float
    ) -> tuple[Key, list[dict[str, str]]]:
        """Return the first named object, and the JSON Web Key (JWK) of each.

        Raises UsageError if an object is secret or has no JWK form, the algorithm does not fit a key, or two keys get
        the same `kid`.

        Args:
            kid: What to use as each JWK's `kid`: "thumbprint", "label" or "id".
            algorithm: The JWK's `alg`; empty for the default of the key's type.
        """

        def build_web_keys(replica: Replica, token: Token) -> tuple[Key, list[dict[str, str]]]:
            keys = [_find_exportable(replica, token, name) for name in names]
            by_kid: dict[str, dict[str, str]] = {}
            for key in keys:
                jwk = _web_key(token, key, kid, algorithm)
                if by_kid.setdefault(jwk["kid"], jwk) != jwk:
                    why = f"two entries would have the kid {jwk['kid']}"
                    raise UsageError("cannot write the JWK set", why, "name each key once, and omit --kid")
            return keys[0], list(by_kid.values())

        return self.connection.token_opener.read(replicas, seconds, build_web_keys)

    def reference_pem(self, replicas: Sequence[Replica], name: KeyName, *, seconds: float) -> tuple[Key, bytes]:
        """Return a private key, and the file by which CloudHSM's OpenSSL engine and provider find it.

        The file holds no secret, and cloudhsm-cli writes it. That tool addresses a key by its own key reference, so the
        key is first found through PKCS#11, and then matched with the keys that cloudhsm-cli lists (`reports`).

        Raises Conflict if the token is no cluster, or cloudhsm-cli does not list the key exactly once.
        """
        from hsmctl.key.finding.cli_reports import ClusterKeys, matching_reports, reports_for  # slow to import

        def find_private_key(replica: Replica, token: Token) -> tuple[Replica, Key]:
            return replica, find_one(token, replace(name, accepts_twin=True), (ObjectClass.PRIVATE,), replica.name)

        replica, key = self.connection.token_opener.read(replicas, seconds, find_private_key)
        if not replica.cluster_id:
            why = f"only CloudHSM has them, and the token {replica.name} has no cluster setting"
            hint = "OpenSSL's PKCS#11 engine and provider take the key's URI: " + shell_word(uri_of(key.identity))
            raise Conflict("cannot write a reference PEM file", why, hint)
        is_rsa_or_ecdsa = key.key_type in ("RSA", "EC") and key.curve != ED25519.name
        encoding = "reference-pem" if is_rsa_or_ecdsa else "cloudhsm-reference-pem"
        with self.use(ClusterKeys).session(replica, seconds) as (_console, session):
            reports = matching_reports(key, reports_for(session, [key]))
            if len(reports) != 1:
                why = f"cloudhsm-cli lists {len(reports)} keys with its class, id, label and fingerprint"
                raise Conflict(
                    f"cannot refer to {key.identity}",
                    why,
                    Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"}),
                )
            return key, session.reference_pem(reports[0].reference, encoding).encode()


def _find_exportable(replica: Replica, token: Token, name: KeyName) -> Key:
    key = find_one(token, name, _SEARCHED_CLASSES, replica.name)
    if key.identity.object_class is ObjectClass.SECRET:
        hint: str = Command(
            "key wrap", name.text, cluster=SAME_CLUSTER, options={"--by": Blank("WRAPPING_KEY"), "--out": Blank("FILE")}
        )
        if "extractable" not in key.attributes:
            hint = "this one is not extractable: use it where it is"
        raise UsageError(f"cannot export {key.identity}", "secret keys can only be exported wrapped", hint)
    return key


def _encode_public_part(token: Token, key: Key, encoding: str) -> bytes:
    if key.identity.object_class is ObjectClass.PRIVATE:
        return KeyFormats().encode_public_key(public_key_of(token, key), encoding)
    return KeyFormats().encode_public_object(key, token.objects.values(key), encoding)


def _web_key(token: Token, key: Key, kid: str, algorithm: str) -> dict[str, str]:
    if key.key_type == "ML-DSA":
        raise UsageError("cannot write an ML-DSA key as JWK", "hsmctl supports only pem and der", "--format pem")
    public = load_public_key(public_key_of(token, key))
    jwk = jwk_with_metadata(public, algorithm, signs=_is_signing_key(token, key))
    if kid == "thumbprint":
        return jwk
    name = text(key.identity.label) if kid == "label" else key.identity.key_id.hex()
    if not name:
        raise UsageError(f"--kid {kid}", f"{key.identity} has no {kid}", "omit it")
    return {**jwk, "kid": name}


def _is_signing_key(token: Token, key: Key) -> bool:
    """Return whether a key is for signatures.

    A disabled key counts as one, because its signatures are still verified.
    """
    uses = key.attributes.intersection(USES)
    if not uses:  # the public key of a pair for key agreement has none
        uses = pair_of(token, key).key.attributes.intersection(USES)
    return not uses or not uses.isdisjoint(("sign", "verify"))
