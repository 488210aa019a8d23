"""Lets the operator name a key by its key reference, the hexadecimal number that cloudhsm-cli shows.

PKCS#11 does not know key references. When a key command is given one, this service asks cloudhsm-cli for the key's
class, id and label, and returns a `KeyName` whose URI finds exactly that key through PKCS#11.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.connection import Service
from hsmctl.host.rules.user import INCONSISTENT
from hsmctl.key.cluster_keys import ClusterKeys, has_fingerprint
from hsmctl.key.keys import Keys
from hsmctl.key.rules.sharing import reported_identity
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.key_name import KeyName, NoSuchKey
from hsmctl.token.rules.pkcs11_uri import Uri, fingerprints_for_uris
from hsmctl.token.rules.replica import Replica


class KeyReferences(Service):
    """Translates key-references for PKCS#11, which does not know them."""

    def resolve(self, replicas: Sequence[Replica], name: KeyName, seconds: float) -> KeyName:
        """Return a name by which PKCS#11 finds the key that `name` refers to.

        `name` is returned unchanged if it is no key reference, if the token is no cluster, or if a key has that text as
        its label.

        Raises Conflict if no key has this reference, PKCS#11 cannot tell it from another key, or cloudhsm-cli cannot be
        used.

        Args:
            replicas: The cluster's PKCS#11 tokens or HSMs, which are tried in turn until one answers.
            seconds: The time limit for the search on the token, and also for asking cloudhsm-cli.
        """
        if not name.reference or not replicas or not replicas[0].cluster_id:
            return name
        return self.use(Keys).search(replicas, partial(self._resolve, name, seconds), seconds=seconds)

    def _resolve(self, name: KeyName, seconds: float, replica: Replica, search: KeySearch) -> KeyName:
        """Ask cloudhsm-cli for the key with the reference, and find the same key on the token `replica`.

        A key's *identity* is its class, id and label. If several keys on the token have the reported identity, their
        fingerprints (`material`) must single one out, and the URI then includes the fingerprint. If none has it and
        cloudhsm-cli calls the key's coverage inconsistent, the error says that the key is not on every HSM.
        """
        if search.find_named([name]):
            return name
        try:
            with self.use(ClusterKeys).session(replica, seconds) as (_, session):
                reported = session.keys({"key-reference": name.reference})[0]
        except HsmctlError as error:
            why = f"only cloudhsm-cli knows key-references: {error.what}: {error.why}"
            raise Conflict(f"cannot look up {name.text}", why, error.hint) from error
        identity = reported_identity(reported[0]) if reported else None
        if identity is None:
            why = f"no key with this key-reference or label is visible to this user on {replica.cluster_id}"
            hint = Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"})
            raise NoSuchKey(f"no key {name.text}", why, hint, name=name)
        namesakes = search.find_identities([identity])
        if not namesakes and reported[0].coverage == INCONSISTENT:
            why = f"it is {identity}, which is not on every HSM"
            check = Command("sync check", cluster=replica.cluster_id, options={"--via": "login"})
            raise Conflict(f"cannot find {name.text} over PKCS#11", why, check)
        matches = [key for key in namesakes if len(namesakes) == 1 or has_fingerprint(reported[0], key.material)]
        if len(matches) != 1:
            count = len(matches)
            why = f"it is {identity}, and {replica.name} has {count} keys with its class, id, label and fingerprint"
            raise Conflict(
                f"cannot find {name.text} over PKCS#11",
                why,
                Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"}),
            )
        fingerprint = fingerprints_for_uris(namesakes).get((identity, matches[0].material), "")
        uri = Uri(
            label=identity.label, key_id=identity.key_id, object_class=identity.object_class, fingerprint=fingerprint
        )
        return KeyName(text=name.text, uri=uri)
