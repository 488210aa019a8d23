"""Imports a key of a token into KMS. The token wraps it with the public key of KMS; hsmctl never has its value.

A secret key is wrapped with RSA-OAEP. A private key is too long for that: it is wrapped with a temporary AES key, and
that key with RSA-OAEP, which is the format that KMS calls RSA_AES_KEY_WRAP.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import instant
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.operations import Runner
from hsmctl.change.rules.operation import OperationFailed, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Step
from hsmctl.connection import Service
from hsmctl.key.planned_tokens import PlannedTokens, token_uses
from hsmctl.key.rules.change_steps import key_inputs, key_of_inputs
from hsmctl.key.rules.kms_keys import IMPORT_RECORD
from hsmctl.key.transport_keys import TransportKeys, aes_key_wrap
from hsmctl.kms.io.keys import AwsKmsKeys, ImportParameters
from hsmctl.kms.keys import KEY_ID, KmsKeyInputs, KmsKeys, check_state, key_id_of, wait_step
from hsmctl.kms.rules.actions import KmsAction
from hsmctl.kms.rules.importable import can_be_wrapped, check_expiry, key_spec, key_usage
from hsmctl.kms.rules.key import SYMMETRIC, KmsKey, KmsKeyState, KmsOrigin, NewKmsKey
from hsmctl.kms.stores import repeat
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import pair_of
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_data import Value
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.transport_name import oaep_hash
from hsmctl.token.token_opener import find_one

_WRAPS_ONLY: Mapping[str, Value] = {"class": 2, "key_type": 0, "wrap": True, "encrypt": False, "verify": False}


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportSource:
    """A key on its token."""

    replica: Replica
    key: Key
    hash: str
    """The hash for RSA-OAEP that the token supports."""
    public: bytes
    """The public key, DER; empty if the token shows none."""
    token: Mapping[str, str]
    """The inputs by which a step finds the token again."""

    @property
    def algorithm(self) -> str:
        """The WrappingAlgorithm."""
        secret = self.key.identity.object_class is ObjectClass.SECRET
        return f"{'RSAES_OAEP' if secret else 'RSA_AES_KEY_WRAP'}_SHA_{self.hash.removeprefix('sha')}"


@dataclass(frozen=True, kw_only=True)
class ImportInputs(KmsKeyInputs):
    """How and where a key is wrapped; the key and its token have inputs of their own beside these."""

    algorithm: str
    hash: str
    expires: str
    """ISO 8601; empty for never."""
    on: str
    realm: str
    """The id of the token's cluster; empty if it has none. Journals store it under this name."""


@dataclass(frozen=True, kw_only=True)
class PublicKeyInputs(KmsKeyInputs):
    """The public key that KMS must have."""

    public: str
    """DER in hex."""


class KmsImport(Service):
    """Plans and runs imports."""

    def source(self, replicas: Sequence[Replica], name: KeyName, seconds: float) -> ImportSource:
        """The secret or private key of this name; raises Conflict if there is none that KMS can import."""

        def look(replica: Replica, token: Token) -> ImportSource:
            key = find_one(token, name, (ObjectClass.SECRET, ObjectClass.PRIVATE), replica.name)
            key_spec(key)
            hash_name = oaep_hash(token.objects.describe())
            public = self._public(token, key)
            inputs = self._planned.inputs(replica, token)
            return ImportSource(replica=replica, key=key, hash=hash_name, public=public, token=inputs)

        return self.connection.token_opener.look(replicas, seconds, look)

    def into_new(self, source: ImportSource, new: NewKmsKey, purpose: str | None, expires: datetime | None) -> Plan:
        """Create a KMS key and import the key into it."""
        key = source.key
        replica = source.replica
        description = new.description or f"{key.identity} of {replica.cluster_id or replica.name}"
        new = replace(new, spec=key_spec(key), usage=key_usage(key, purpose), description=description)
        steps = (*self.use(KmsKeys).creation_steps(new), *_import_steps(source, expires, None))
        return self._plan(source, new.alias or "a new KMS key", "kms-import", steps, expires)

    def into(self, source: ImportSource, target: KmsKey, expires: datetime | None) -> Plan:
        """Import the key into an existing KMS key. If that had material before, KMS accepts only the same again.

        Raises:
            Conflict: origin, type or state of the KMS key do not allow it.
        """
        if (target.origin, target.spec) != (KmsOrigin.IMPORTED, key_spec(source.key)):
            why = f"it is {target.spec} with origin {target.origin}, not {key_spec(source.key)} with origin EXTERNAL"
            raise Conflict(f"cannot import into {target.name}", why, "omit --into to create a KMS key")
        check_state(target, "import into", KmsKeyState.PENDING_IMPORT, KmsKeyState.ENABLED)
        steps = _import_steps(source, expires, target.arn)
        return self._plan(source, target.name, target.key_id, steps, expires)

    def runners(self) -> Mapping[str, Runner]:
        """The runner of each action; KMS accepts the same material again."""
        return {
            KmsAction.IMPORT_KMS_KEY: Runner(self._import, repeat, uses=token_uses),
            KmsAction.CHECK_KMS_KEY: Runner(self._check),
        }

    @property
    def _planned(self) -> PlannedTokens:
        return self.use(PlannedTokens)

    def _plan(
        self, source: ImportSource, name: str, subject: str, steps: tuple[Step, ...], expires: datetime | None
    ) -> Plan:
        key = source.key
        check_expiry(expires, self.clock.now())
        title = f"import {key.identity} into {name}"
        warnings = tuple(_warnings(key, expires))
        return self.connection.plan(
            "kms", title, None, steps, (can_be_wrapped(key),), subject=subject, warnings=warnings
        )

    def _public(self, token: Token, key: Key) -> bytes:
        """An RSA private key shows its public key; for EC it is the only public key that is joined to it."""
        from hsmctl.key.io.key_files import KeyFormats

        halves = pair_of(token, key).public if key.key_type == "EC" else ()
        shows = (key,) if key.key_type == "RSA" else halves
        if len(shows) == 1:
            return KeyFormats().public(shows[0], token.objects.values(shows[0]), "der")
        return b""

    def _import(self, step: Step, found: StepResults) -> Wait[StepResults]:
        key_id = key_id_of(step, found)
        inputs = ImportInputs.of(step.inputs)
        key = key_of_inputs(step.inputs)
        kms = self.use(AwsKmsKeys)
        when_visible = self.use(KmsKeys).when_visible
        parameters = yield from when_visible(partial(kms.import_parameters, algorithm=inputs.algorithm), step, found)
        yield f"wrapping the key on {inputs.on}"
        with self._planned.opened(step.inputs, inputs.realm, seconds_left()) as (at, token):
            wrapped = self._wrapped(at, token, _unchanged(token, key), parameters, inputs.hash)
        expires = datetime.fromisoformat(inputs.expires) if inputs.expires else None
        send = partial(kms.import_material, token=parameters.token, wrapped=wrapped, expires=expires)
        yield from when_visible(send, step, found)
        self.journal.append(
            IMPORT_RECORD, {**key_inputs(key), KEY_ID: key_id.rpartition("/")[2], "source_cluster": inputs.realm}
        )
        return {"expires": instant(expires) if expires else "never"}

    def _wrapped(self, at: Replica, token: Token, key: Key, kms: ImportParameters, hash_name: str) -> bytes:
        """The wrapped key; the temporary keys on the token are deleted, also after an interrupted run."""
        transport = self.use(TransportKeys)
        oaep = Mechanism(name="RSA_PKCS_OAEP", hash=hash_name)
        transport.delete_leftovers(at, token)
        with transport.temporary(at, token) as name:
            numbers = {"modulus": kms.modulus, "public_exponent": kms.exponent}
            public = token.objects.create({**_WRAPS_ONLY, **numbers, "label": name.label, "id": name.key_id})
            if key.identity.object_class is ObjectClass.SECRET:
                return token.uses.wrap(public, key, oaep).data
            between = transport.create_aes_key(token, name)
            padded = aes_key_wrap(token.objects.describe())
            return token.uses.wrap(public, between, oaep).data + token.uses.wrap(between, key, padded).data

    def _check(self, step: Step, found: StepResults) -> Wait[StepResults]:
        key_id = key_id_of(step, found)
        public = yield from self.use(KmsKeys).when_visible(self.use(AwsKmsKeys).public_key, step, found)
        if public.hex() != PublicKeyInputs.of(step.inputs).public:
            why = "its public key differs from the one in the source with the same label and id"
            raise OperationFailed(
                f"KMS key {key_id}",
                why,
                Command("kms key disable", key_id, cluster=None) + "; " + Command("key lint", cluster=SAME_CLUSTER),
            )
        return {"public_key": "the same in KMS and in the source"}


def _import_steps(source: ImportSource, expires: datetime | None, key_id: str | None) -> tuple[Step, ...]:
    at = source.replica
    how = ImportInputs(
        kms_key_id=key_id,
        algorithm=source.algorithm,
        hash=source.hash,
        expires=expires.isoformat() if expires else "",
        on=at.name,
        realm=at.cluster_id or "",
    )
    wrap = Step(
        action=KmsAction.IMPORT_KMS_KEY,
        says=f"wrap {source.key.identity} on {at.name} ({source.algorithm}) and import it",
        inputs={**key_inputs(source.key), **how.stored(), **source.token},
        permissions=("kms:GetParametersForImport", "kms:ImportKeyMaterial"),
    )
    check = Step(
        action=KmsAction.CHECK_KMS_KEY,
        says="check that KMS has the same public key",
        effect=Effect.WAIT,
        inputs=PublicKeyInputs(kms_key_id=key_id, public=source.public.hex()).stored(),
        permissions=("kms:GetPublicKey",),
    )
    return wrap, wait_step(KmsKeyState.ENABLED, key_id), *((check,) if source.public else ())


def _warnings(key: Key, expires: datetime | None) -> Iterator[str]:
    if expires:
        yield f"KMS deletes its copy on {instant(expires)}; before that, import it again with --into"
    yield f"keep {key.identity}: KMS cannot restore imported key material"
    if key_spec(key) == SYMMETRIC:
        yield "KMS has its own ciphertext format: KMS and the HSM cannot decrypt each other's data"


def _same_name(token: Token, key: Key) -> list[Key]:
    found = token.objects.find({"label": key.identity.label, "id": key.identity.key_id})
    return [each for each in found if each.identity[1:] == key.identity[1:]]


def _unchanged(token: Token, shown: Key) -> Key:
    """The key as the token lists it; raises Conflict if it is not the one that the plan showed."""
    for key in _same_name(token, shown):
        if (key.identity, key.material) == (shown.identity, shown.material):
            return key
    raise Conflict(
        str(shown.identity),
        "the source key has changed since the plan was made",
        Command("key list", cluster=SAME_CLUSTER),
    )
