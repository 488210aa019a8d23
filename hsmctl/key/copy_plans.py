"""Copies keys to an unrelated token. Keys are always wrapped on the way, and both tokens prove that they hold them.

The target generates an RSA key pair. The source wraps a new AES key with the pair's public key, and the key itself with
the AES key; the target unwraps both. The tokens are used one after the other, never both at once, because they may
share a PKCS#11 module. Every transport key is written to the journal before it exists and deleted afterwards
(`key.transport_keys`).

Three things are never done: copying a key from an HSM to software or to a lab; copying to a token whose serial number
the context does not set, or to a cluster that it does not name; copying a key that only a trusted key may wrap.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from hsmctl.base.errors import Conflict
from hsmctl.base.evidence import Ok
from hsmctl.base.polling import Wait
from hsmctl.base.ports import Clock
from hsmctl.change.operations import Runner
from hsmctl.change.rules.operation import Found
from hsmctl.change.rules.plan import Action, Plan, Step
from hsmctl.key.rules.change_steps import key_of_inputs
from hsmctl.key.rules.copy_proof import only_related, proof_in
from hsmctl.key.rules.copy_rules import (
    SECRET,
    CopyEnd,
    TokenContent,
    arrival_step,
    check_copyable,
    check_direction,
    check_keys,
    copy_step,
    copy_template,
    public_keys_of,
)
from hsmctl.key.transport_keys import KeyTransport, aes_key_wrap, unwrap_key, with_protection
from hsmctl.token.ports import SignatureVerifier, Token, Value
from hsmctl.token.rules.key import CLASS_NUMBERS, Key, ProofKind
from hsmctl.token.rules.mechanism import Mechanism, TokenFacts
from hsmctl.token.rules.pkcs11_uri import uri_of
from hsmctl.token.rules.proof import NONCE_BYTES, verify_signatures
from hsmctl.token.rules.replica import Reading, Replica
from hsmctl.token.rules.transport_name import TransportName, oaep_hash
from hsmctl.token.token_opener import TokenOpener

T = TypeVar("T")
_SECONDS = 120.0


@dataclass(frozen=True, slots=True)
class _WrappedKey:
    """A wrapped key on its way from source to target."""

    sealed: bytes
    """The temporary AES key, under RSA-OAEP."""
    data: bytes
    listed: Key
    """The key as the source lists it."""
    hash_name: str
    """The OAEP hash that both tokens support."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyCopy:
    """Plans and runs copies."""

    clock: Clock
    door: TokenOpener
    transport: KeyTransport
    verifier: Callable[[], SignatureVerifier]
    place: Callable[[str, str | None], Replica]

    def plan(
        self, source: CopyEnd, target: CopyEnd, choose: Callable[[Sequence[Key]], Sequence[Key]], account: str
    ) -> Plan:
        """Plan to copy keys and the public keys that belong to them.

        Raises:
            Conflict: No key was chosen.
        """
        here, there = self._seen(source), self._seen(target)
        chosen = tuple(choose(here.keys))
        if not chosen:
            raise Conflict("no key to copy", f"no key on {source.replica.name} matches", "hsmctl key list")
        whole = (*chosen, *public_keys_of(chosen, here.keys))
        return Plan(
            title=f"copy {len(whole)} object{'s' if len(whole) > 1 else ''} to {target.replica.name}",
            region="",
            account=account,
            made_at=self.clock.now(),
            cluster_id=target.cluster_id,
            subject="" if target.cluster_id else target.replica.name,
            noun="key",
            steps=(*(copy_step(key, source, target) for key in whole), *arrival_step(whole, target)),
            preconditions=(
                *check_direction(source, target, here, there),
                *check_copyable(whole, here.keys),
                *check_keys(whole, there.keys),
            ),
        )

    @property
    def runners(self) -> Mapping[Action, Runner]:
        """How to run the copy steps."""
        return {Action.COPY_KEY: Runner(run=self._run, look=self._look)}

    def _seen(self, end: CopyEnd) -> TokenContent:
        def look(_: Replica, token: Token) -> TokenContent:
            return TokenContent(facts=token.objects.describe(), keys=token.inventory().keys)

        return self.door.look([end.replica], _SECONDS, look)

    def _run(self, step: Step, _: Found) -> Wait[Found]:
        source, target = self._replicas(step)
        key = key_of_inputs(step.inputs)
        if key.identity.object_class not in SECRET:
            yield f"creating {uri_of(key.identity)} on {target.name}"
            self._create_public(source, target, key)
            return {}
        listed = yield from self._copy_secret(source, target, key)
        yield "checking that both tokens hold the same key"
        return {"proved": self._prove_equal(source, target, listed)}

    def _look(self, step: Step, _: Found) -> Found | None:
        """Check whether an interrupted copy is complete; transport keys are deleted from both tokens first."""
        source, target = self._replicas(step)
        for end in (source, target):
            self._with_token(end, partial(self.transport.delete_leftovers, end))
        key = key_of_inputs(step.inputs)
        arrived = self._listed(target, key)
        if arrived is None:
            return None
        if key.identity.object_class not in SECRET:
            return {}
        listed = self._with_token(source, lambda token: _find_unchanged(token, key, source))
        proved = self._prove_equal(source, target, listed)
        if not self._with_token(target, lambda token: _is_sensitive(token, arrived)):
            raise _not_sensitive(target, arrived, "delete the copy: hsmctl key delete")
        return {"proved": proved}

    def _replicas(self, step: Step) -> tuple[Replica, Replica]:
        inputs = step.inputs
        return self.place(inputs["from"], inputs["from_cluster"] or None), self.place(
            inputs["to"], inputs["to_cluster"] or None
        )

    def _copy_secret(self, source: Replica, target: Replica, key: Key) -> Wait[Key]:
        """Copy one private or secret key, and return it as the source lists it."""
        name = self._with_token(target, lambda token: self.transport.begin(target, token))
        try:
            yield f"{target.name} generates a temporary key pair"
            values, there = self._with_token(target, lambda token: self._create_key_pair(target, token, name))
            yield f"{source.name} wraps {uri_of(key.identity)}"
            parcel = self._with_token(source, lambda token: self._wrap(source, token, key, values, there))
            yield f"{target.name} unwraps it"
            self._with_token(target, lambda token: self._unwrap(target, token, name, parcel))
        finally:
            self._with_token(target, lambda token: self.transport.end(target, token, name))
        return parcel.listed

    def _create_key_pair(
        self, target: Replica, token: Token, name: TransportName
    ) -> tuple[dict[str, bytes], TokenFacts]:
        """Generate the key pair; return its public values and the target's description."""
        self.transport.delete_leftovers(target, token, keep=name)
        private = self.transport.create_key_pair(token, name)
        return dict(token.objects.values(private)), token.objects.describe()

    def _wrap(
        self, source: Replica, token: Token, key: Key, values: dict[str, bytes], there: TokenFacts
    ) -> _WrappedKey:
        """Wrap the key with a new AES key, and that key with the target's public key; delete both afterwards."""
        self.transport.delete_leftovers(source, token)
        here = token.objects.describe()
        listed = _find_unchanged(token, key, source)
        name = self.transport.begin(source, token)
        try:
            between = self.transport.create_aes_key(token, name)
            public: dict[str, Value] = {"class": 2, "key_type": 0, "label": name.label, "id": name.key_id, "wrap": True}
            numbers = {part: values[part] for part in ("modulus", "public_exponent")}
            sealing = token.objects.create({**public, **numbers, "encrypt": False, "verify": False})
            hash_name = oaep_hash(here, there)
            sealed = token.uses.wrap(sealing, between, Mechanism(name="RSA_PKCS_OAEP", hash=hash_name)).data
            return _WrappedKey(sealed, token.uses.wrap(between, listed, aes_key_wrap(here)).data, listed, hash_name)
        finally:
            self.transport.end(source, token, name)

    def _unwrap(self, target: Replica, token: Token, name: TransportName, parcel: _WrappedKey) -> None:
        """Unwrap the key with its original attributes; a copy that differs is deleted."""
        facts, listed = token.objects.describe(), parcel.listed
        _check_free(token, listed, target)
        private = next(key for key in token.objects.find({"label": name.label, "id": name.key_id, "class": 3}))
        between = self.transport.unwrap_aes_key(token, private, parcel.sealed, parcel.hash_name, name)
        made = unwrap_key(token, between, parcel.data, aes_key_wrap(facts), copy_template(listed))
        if listed.bits and made.bits and listed.bits != made.bits:
            token.objects.destroy(made)
            why = f"the copy has {made.bits} bits instead of {listed.bits}, because this token pads unwrapped keys"
            raise Conflict(
                f"cannot copy {listed.identity}", why, "copy only keys whose length is a multiple of 8 bytes"
            )
        if not _is_sensitive(token, made):
            token.objects.destroy(made)
            raise _not_sensitive(target, made, "create a new key on the target: hsmctl key generate")

    def _create_public(self, source: Replica, target: Replica, key: Key) -> None:
        def read(token: Token) -> tuple[Key, dict[str, bytes]]:
            listed = _find_unchanged(token, key, source)
            return listed, dict(token.objects.values(listed))

        listed, values = self._with_token(source, read)

        def create(token: Token) -> None:
            _check_free(token, listed, target)
            # CloudHSM has no keys that can be read without a login.
            hidden = {"private": True} if listed.key_type and token.objects.describe().is_cloudhsm else {}
            token.objects.create({**copy_template(listed), **values, **hidden})

        self._with_token(target, create)

    def _prove_equal(self, source: Replica, target: Replica, listed: Key) -> str:
        """Check that both keys give the same answer to a challenge; the result is a text, also if a key cannot answer.

        Raises:
            Conflict: The answers differ; the copy is deleted.
        """
        nonce, wanted = secrets.token_bytes(NONCE_BYTES), {listed.identity}
        readings = [
            Reading(end, Ok(only_related(self._with_token(end, lambda token: token.prove(nonce, wanted)), listed)))
            for end in (source, target)
        ]
        verifier = self.verifier()
        here, there = (
            proof_in(reading, listed) for reading in verify_signatures(readings, nonce, verifier.fits, verifier.certify)
        )
        if ProofKind.DIGEST not in (here.kind, there.kind) or here.how != there.how:
            return f"not proved: {here.reason or there.reason or 'the tokens use different mechanisms'}"
        if here.value != there.value:
            self._with_token(target, lambda token: token.objects.destroy(_find_one(token, listed)))
            raise Conflict(
                f"cannot copy {listed.identity}", "the copy has another key value; it was deleted", "hsmctl key show"
            )
        return "both keys gave the same answer to one challenge"

    def _listed(self, at: Replica, key: Key) -> Key | None:
        found = self._with_token(at, lambda token: token.objects.find(_search_attributes(key)))
        return next((each for each in found if each.identity == key.identity), None)

    def _with_token(self, at: Replica, work: Callable[[Token], T]) -> T:
        return self.door.change([at], _SECONDS, lambda _, token: work(token))


def _find_unchanged(token: Token, key: Key, where: Replica) -> Key:
    """The object as its token lists it, checked to be the one that was shown.

    Raises:
        Conflict: The object is gone, or another has its name.
    """
    present = _find_one(token, key)
    if key.material is not None and present.material != key.material:
        raise Conflict(f"{key.identity} on {where.name}", "it is not the key that was shown", "start the command again")
    return present


def _is_sensitive(token: Token, copy: Key) -> bool:
    """Whether a copy is sensitive like its original, after a second attempt to make it so."""
    return "sensitive" in with_protection(token, copy, {"sensitive": True}).attributes


def _not_sensitive(target: Replica, copy: Key, way_out: str) -> Conflict:
    why = f"{target.name} does not keep unwrapped keys sensitive, so every logged-in user could read the value"
    return Conflict(f"cannot copy {copy.identity}", why, way_out)


def _find_one(token: Token, key: Key) -> Key:
    identity = key.identity
    found = token.objects.find(_search_attributes(key))
    if len(found) != 1:
        raise Conflict(f"cannot find {identity}", f"{len(found)} objects match", "hsmctl key list")
    return found[0]


def _check_free(token: Token, key: Key, target: Replica) -> None:
    identity = key.identity
    if token.objects.find(_search_attributes(key)):
        raise Conflict(
            f"cannot copy {identity}",
            f"{target.name} has an object with the same class, id and label",
            "hsmctl key show",
        )


def _search_attributes(key: Key) -> dict[str, Value]:
    """The attributes by which a token finds this object, or another with the same name."""
    identity = key.identity
    return {"label": identity.label, "id": identity.key_id, "class": CLASS_NUMBERS[identity.object_class]}
