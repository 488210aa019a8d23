"""Opens the private key with which a person signs quorum approvals, MFA logins or documents.

The key's *place* is either the path of a PEM file or the `pkcs11:` URI of a key on a token. In both cases the result is
a `SigningKey`, which has the public key and the functions that sign.
"""

import logging
from collections.abc import Callable, Mapping
from functools import partial

from hsmctl.aws.cluster import is_id
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.secret import Secret
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Service
from hsmctl.host.approval import SigningKey
from hsmctl.key.io.signing_key_file import BITS, open_key_file
from hsmctl.key.rules.algorithm_options import SignatureOptions
from hsmctl.key.token_errors import WeakHash
from hsmctl.key.using.certificates import KeyCertificates
from hsmctl.key.using.signatures import KeySignatures
from hsmctl.token.rules.algorithms import default_hash
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.pkcs11_uri import SCHEME, Uri
from hsmctl.token.rules.replica import Replica

_logger = logging.getLogger(__name__)


class SigningKeyOpener(Service):
    """Opens a key by its path, or by its `pkcs11:` URI if it is on a token of the context."""

    def open(self, place: str, passphrase: Callable[[], Secret], *, for_hsm: bool = True) -> SigningKey:
        """Open the key at `place`. A key on a token is found now, and each signature then logs in again.

        Raises UsageError if the key is of another type, or the URI is not valid.

        Raises Conflict if the context has no such token, or the token has no such key.

        Raises Denied if the PIN is refused, other users can read the file, or its passphrase is wrong.

        Args:
            passphrase: Called only for an encrypted key file.
            for_hsm: Require RSA-2048, the only type that HSMs verify. Documents can be signed with any RSA or EC key.
        """
        if not place.startswith(SCHEME):
            return open_key_file(place, passphrase, for_hsm=for_hsm)
        name = KeyName.parse(place)
        replica = self._token_for_uri(name.uri)
        key, public_pem = self.use(KeyCertificates).find_key_pair((replica,), name, seconds=seconds_left())
        is_ec = key.key_type == "EC"
        if not is_ec and key.key_type != "RSA":
            raise UsageError(
                place,
                "not an RSA or EC key",
                Command(
                    "key generate", "rsa", cluster=SAME_CLUSTER, options={"--size": "2048", "--label": Blank("LABEL")}
                ),
            )
        # An RSA key of unknown size (None) is not refused.
        if for_hsm and (is_ec or key.bits not in (None, BITS)):
            raise UsageError(
                place,
                f"CloudHSM accepts only RSA keys of {BITS} bits",
                Command(
                    "key generate", "rsa", cluster=SAME_CLUSTER, options={"--size": "2048", "--label": Blank("LABEL")}
                ),
            )

        algorithm = "ecdsa" if is_ec else "rsa-pkcs"

        def sign(data: bytes, digest: str = "sha256", *, prehashed: bool = False) -> bytes:
            options = SignatureOptions(algorithm=algorithm, digest=digest, der=is_ec, prehashed=prehashed)
            return self.use(KeySignatures).sign((replica,), name, [data], options, seconds=seconds_left()).signature

        def sign_data(data: bytes) -> bytes:
            """Sign the data with SHA-256, which recipients expect, or with a stronger hash if that is refused.

            In FIPS mode, CloudHSM refuses a hash that is weaker than the key's curve (`WeakHash`). A P-384 key then
            signs with SHA-384, and a P-521 key with SHA-512.
            """
            try:
                return sign(data)
            except WeakHash:
                digest = default_hash(key.curve)
                signature = sign(data, digest)
            _logger.warning("sha256 was refused for this %s key; verify with openssl dgst -%s", key.curve, digest)
            return signature

        # The first function signs a SHA-256 digest, and the second the data itself.
        return SigningKey(public_pem.decode(), partial(sign, prehashed=True), sign_data)

    def _token_for_uri(self, uri: Uri) -> Replica:
        """Return the token that the URI's `token=` names: one of the context's by its name, or a cluster's by its id.

        Raises Conflict if the URI names no token, or an unknown one.
        """
        tokens = self._tokens()
        name = (uri.token or b"").decode(errors="replace")
        if name not in tokens and is_id(name):
            return self.connection.replicas.token(name)
        if name not in tokens:
            what = f"no token {name}" if name else "no token in the URI"
            raise Conflict(what, f"the context has: {', '.join(tokens) or 'none'}", "'pkcs11:token=…;object=…'")
        return tokens[name]

    def _tokens(self) -> Mapping[str, Replica]:
        """Return the context's tokens; in the lab, each HSM is one too."""
        tokens: dict[str, Replica] = {}
        if self.context.conveniences.hsms_are_tokens:
            for cluster in self.plane.clusters():
                tokens |= {hsm.name: hsm for hsm in self.connection.replicas.of_cluster(cluster)}
        return tokens | self.connection.replicas.tokens_by_name()
