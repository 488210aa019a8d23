"""Creates and deletes transport keys: temporary keys that wrap another key during a copy, import or export.

All keys of one transfer share a `TransportName`, a random label and id. It is written to the journal before the keys
exist, and keys are deleted only by such a name, so that no other key is ever deleted. A running command *claims* its
name with a file lock. Unclaimed keys were left by a killed process, and are deleted at the start of the next copy or
import on their token. The lock of another machine cannot be seen, so its keys are deleted only when they are old.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, DeviceError
from hsmctl.change.rules.summary import Record
from hsmctl.connection import Service
from hsmctl.key.creating.excess_rights import remove_excess_rights
from hsmctl.key.io.claims import claim
from hsmctl.key.rules.wrap_options import PKCS5_WRAP
from hsmctl.state.local_state import LocalState
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.algorithms import GCM_IV_BYTES
from hsmctl.token.rules.key import Key, KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.key_data import Value
from hsmctl.token.rules.mechanism import KEY_WRAPS, KeyOutput, Mechanism, TokenFacts
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.transport_name import TransportName
from hsmctl.token.token_opener import exact_identity, permanent_identity

_RSA_BITS = "3072"
_LONGEST_USE = timedelta(minutes=15)
_INVALID_HANDLE_ERRORS = frozenset(
    f"CKR_{kind}_HANDLE_INVALID" for kind in ("OBJECT", "KEY", "WRAPPING_KEY", "UNWRAPPING_KEY")
)


class TransportKeys(Service):
    """Creates and deletes transport keys.

    In its methods, `token` is an open PKCS#11 session, and `replica` describes the HSM or token on which that session
    is open. Some tokens ignore parts of a template, so each new secret or private key passes through
    `remove_excess_rights`, which enforces the given attributes, or else deletes the key and raises Conflict.
    """

    def delete_leftovers(self, replica: Replica, token: Token, *, copy_to: str = "") -> int:
        """Delete the transport keys that dead processes left on this token; return the number of objects.

        Args:
            copy_to: The target of a copy that is resumed. A target has only one open operation, so the keys of a copy
                to it are deleted even if another machine has just made them.
        """
        deleted = 0
        for record in self._leftovers(replica, token):
            if record.get("copy_to") != copy_to and self._may_be_used_elsewhere(record):
                continue
            name = TransportName.from_id(bytes.fromhex(str(record["id"])))
            # `claim` yields True if it got the lock, which means that no running command uses these keys.
            with claim(self._lock_folder, f"transport-{name.key_id.hex()}") as abandoned:
                if not abandoned:
                    continue
                try:
                    deleted += self.end(replica, token, name)
                except DeviceError as error:
                    self._record("transport-left", replica, name, error=str(error))
        return deleted

    @contextmanager
    def reserve_name(self) -> Iterator[TransportName]:
        """Yield a new name, whose keys no other command of this machine deletes during the block."""
        name = TransportName.fresh()
        with claim(self._lock_folder, f"transport-{name.key_id.hex()}"):
            try:
                yield name
            except DeviceError as error:
                if error.ckr not in _INVALID_HANDLE_ERRORS:
                    raise
                raise _vanished_error("a transport key or the key itself") from error

    def begin(self, replica: Replica, token: Token, name: TransportName, *, copy_to: str = "") -> None:
        """Write a reserved name to the journal, before any object has it. A copy adds its target."""
        fields = {"copy_to": copy_to} if copy_to else {}
        if replica.cluster_id:
            fields["user"] = self.connection.logins.get(replica).user
        self._record("transport-made", replica, name, place=exact_identity(replica, token), **fields)

    def end(self, replica: Replica, token: Token, name: TransportName) -> int:
        """Delete all objects with this name; return their number."""
        keys = token.objects.find({"label": name.label, "id": name.key_id})
        for key in keys:
            token.objects.destroy(key)
        self._record("transport-gone", replica, name)
        return len(keys)

    @contextmanager
    def temporary(self, replica: Replica, token: Token, *, copy_to: str = "") -> Iterator[TransportName]:
        """Yield a reserved and journaled name; all objects with that name are deleted after the block."""
        with self.reserve_name() as name:
            self.begin(replica, token, name, copy_to=copy_to)
            try:
                yield name
            finally:
                self.end(replica, token, name)

    def create_key_pair(self, token: Token, name: TransportName) -> dict[str, bytes]:
        """Generate an RSA key pair for wrapping; return its modulus and public exponent."""
        attributes = {"private": {"unwrap": True}, "public": {"wrap": True}}
        spec = KeySpec(kind=KeyKind.RSA, size=_RSA_BITS, label=name.label, key_id=name.key_id, attributes=attributes)
        private = next(key for key in token.generate(spec) if key.identity.object_class is ObjectClass.PRIVATE)
        values = token.objects.values(remove_excess_rights(token, private, {"sensitive": True, "extractable": False}))
        try:
            return {part: values[part] for part in ("modulus", "public_exponent")}
        except KeyError:
            raise _vanished_error("the transport key") from None

    def create_aes_key(self, token: Token, name: TransportName) -> Key:
        """Generate an AES key that can wrap and is extractable."""
        spec = KeySpec(
            kind=KeyKind.AES,
            size="256",
            label=name.label,
            key_id=name.key_id,
            extractable=True,
            attributes={"secret": {"wrap": True}},
        )
        return remove_excess_rights(token, token.generate(spec)[0], {"sensitive": True})

    def unwrap_aes_key(self, token: Token, sealed: bytes, hash_name: str, name: TransportName) -> Key:
        """Unwrap an AES key with the key pair of this name; raises Conflict if the pair is gone.

        Args:
            sealed: The AES key, wrapped with RSA-OAEP under the pair's public key.
            hash_name: The hash that RSA-OAEP used.
        """
        # PKCS#11's class 3 is a private key and class 4 a secret key; key type 0x1F is AES.
        private = token.objects.find({"label": name.label, "id": name.key_id, "class": 3})
        if not private:
            raise _vanished_error("the transport key")
        template: dict[str, Value] = {
            "class": 4,
            "key_type": 0x1F,
            "label": name.label,
            "id": name.key_id,
            "unwrap": True,
        }
        protections = {"sensitive": True, "extractable": False, "private": True}
        oaep = Mechanism(name="RSA_PKCS_OAEP", hash=hash_name)
        return remove_excess_rights(
            token, token.uses.unwrap(private[0], sealed, oaep, {**template, **protections}), {"sensitive": True}
        )

    @property
    def _lock_folder(self) -> Path:
        return self.connection.settings.state_folder / "locks"

    def _may_be_used_elsewhere(self, record: Record) -> bool:
        state = self.connection.state
        if isinstance(state, LocalState) or record.get("machine") == state.machine:
            return False
        return self.clock.now() - datetime.fromisoformat(str(record["at"])) < _LONGEST_USE

    def _leftovers(self, replica: Replica, token: Token) -> list[Record]:
        """Return the records of this token's and user's transport keys whose deletion is not in the journal.

        `begin` writes the record `transport-made`, and `end` writes `transport-gone` with the same `id`. In the former,
        `place` identifies the token, and `user` is the crypto user, which only the records of a cluster have.
        """
        # Older records have the token's permanent identity, the oldest its name in the context.
        identities = {replica.name, permanent_identity(replica, token), exact_identity(replica, token)}
        records: dict[str, Record] = {}
        for record in self.journal.summary().records_of("transport-made", "transport-gone"):
            if record.get("kind") == "transport-made":
                if record["place"] in identities and record.get("user") in (
                    None,
                    self.connection.logins.get(replica).user,
                ):
                    records[str(record["id"])] = record
            elif record.get("kind") == "transport-gone":
                records.pop(str(record["id"]), None)
        return list(records.values())

    def _record(self, kind: str, replica: Replica, name: TransportName, **fields: str) -> None:
        self.journal.append(kind, {"on": replica.name, "id": name.key_id.hex(), **fields})


def _vanished_error(key_description: str) -> Conflict:
    why = "another program or machine deleted it while it was in use"
    return Conflict(f"{key_description} no longer exists", why, "run the command again, or resume its operation")


def aes_key_wrap(facts: TokenFacts) -> Mechanism:
    """Return the mechanism for AES key wrap with padding (RFC 5649), under the token's name for it.

    Raises Conflict if the token does not support it.
    """
    for name in KEY_WRAPS:
        if facts.offers(name):
            return Mechanism(name=name)
    raise Conflict(
        f"{facts.label} cannot wrap keys with AES",
        "it does not support AES key wrap with padding (RFC 5649)",
        Command("token show", cluster=SAME_CLUSTER),
    )


def mechanism_for_token(facts: TokenFacts, mechanism: Mechanism) -> Mechanism:
    """Return the mechanism under the token's name for it; CloudHSM has names of its own.

    Raises Conflict if the token lacks AES key wrap with RFC 5649 or PKCS#5 padding, or cannot wrap with AES-GCM.
    """
    if mechanism.name == "AES_KEY_WRAP_PAD":
        return aes_key_wrap(facts)
    if mechanism.name == PKCS5_WRAP and not facts.offers(PKCS5_WRAP):
        fix = "use a CloudHSM cluster, or have the key wrapped with aes-zero-pad (RFC 5649)"
        raise Conflict(f"{facts.label} does not support aes-pkcs5-pad", "only CloudHSM has this format", fix)
    cloudhsm_name = {"AES_KEY_WRAP": "CLOUDHSM_AES_KEY_WRAP_NO_PAD", "AES_GCM": "CLOUDHSM_AES_GCM"}.get(mechanism.name)
    # CloudHSM's own GCM mechanism puts its IV in front of the wrapped key; with the standard one, the HSM's IV would be
    # lost.
    if cloudhsm_name and facts.offers(cloudhsm_name):
        return replace(mechanism, name=cloudhsm_name)
    if mechanism.name == "AES_GCM" and not facts.offers("AES_GCM", "wrap"):
        if facts.offers("AES_GCM"):
            why = "it supports AES-GCM only for data"
        else:
            why = "it does not support the mechanism AES_GCM"

        fix = (
            "--algorithm aes-kwp" if any(map(facts.offers, KEY_WRAPS)) else Command("token show", cluster=SAME_CLUSTER)
        )
        raise Conflict(f"{facts.label} cannot wrap keys with AES-GCM", why, fix)
    return mechanism


def wrapped_file(mechanism: Mechanism, output: KeyOutput) -> bytes:
    """Return the file content for a wrapped key. For standard GCM the IV is put first, as CloudHSM's own does."""
    if mechanism.name == "AES_GCM":
        return output.iv + output.data
    return output.data


def parse_wrapped_file(mechanism: Mechanism, data: bytes) -> tuple[Mechanism, bytes]:
    """Undo `wrapped_file`: return the mechanism with the file's IV, and the wrapped key."""
    if mechanism.name != "AES_GCM":
        return mechanism, data
    return replace(mechanism, iv=data[:GCM_IV_BYTES]), data[GCM_IV_BYTES:]
