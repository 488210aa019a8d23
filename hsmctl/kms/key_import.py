"""Imports a key from an HSM or another PKCS#11 token into AWS KMS, for `kms key import`.

The token wraps the key with a public key from KMS, so hsmctl never sees its value. `KmsImport` builds the plan.

A secret key is wrapped with RSA-OAEP. A private key is too long for that: it is wrapped with a temporary AES key, and
that key with RSA-OAEP, which is the format that KMS calls RSA_AES_KEY_WRAP.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from typing import override

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import instant
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import OperationFailed, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.connection import Service
from hsmctl.key.creating.transport_keys import TransportKeys, aes_key_wrap
from hsmctl.key.planned_tokens import PlannedTokens, token_uses
from hsmctl.key.rules.kms_keys import IMPORT_RECORD
from hsmctl.kms.expiry_notes import ExpiryNotes
from hsmctl.kms.io.keys import AwsKmsKeys, ImportParameters
from hsmctl.kms.keys import KEY_ID, STALE_ANSWER_TIMEOUT, KmsKeys, KmsKeyStep, check_state, wait_step
from hsmctl.kms.rules.actions import KmsAction
from hsmctl.kms.rules.importable import can_be_wrapped, check_expiry, key_spec, key_usage
from hsmctl.kms.rules.key import SYMMETRIC, KmsKey, KmsKeyState, KmsOrigin, NewKmsKey
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import pair_of
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_data import Value
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_record import key_inputs, key_of_inputs
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.pkcs11_uri import uri_of
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.transport_name import oaep_hash
from hsmctl.token.token_opener import find_one

_WRAPPING_KEY_TEMPLATE: Mapping[str, Value] = {
    "class": 2,
    "key_type": 0,
    "wrap": True,
    "encrypt": False,
    "verify": False,
}
"""The PKCS#11 template of an RSA (key type 0) public key (class 2) that can only wrap."""
_ROUNDING = timedelta(minutes=1)


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportSource:
    """The key to import, and what planning has read from its token."""

    replica: Replica
    key: Key
    hash: str
    """The hash for RSA-OAEP that the token supports."""
    public: bytes
    """The public key as DER; empty for a secret key, or if the token does not provide it."""
    token: Mapping[str, str]
    """The step inputs with which a later run finds the same token again."""

    @property
    def algorithm(self) -> str:
        """The WrappingAlgorithm that KMS must be asked for."""
        secret = self.key.identity.object_class is ObjectClass.SECRET
        return f"{'RSAES_OAEP' if secret else 'RSA_AES_KEY_WRAP'}_SHA_{self.hash.removeprefix('sha')}"


class KmsImport(Service):
    """Plans the import of a key into KMS."""

    def source(self, replicas: Sequence[Replica], name: KeyName, seconds: float) -> ImportSource:
        """Find the secret or private key with this name; raise Conflict if there is none that KMS can import.

        Args:
            replicas: The HSMs or tokens to try in turn; the first that answers is read.
            seconds: The time limit for reading the token.
        """
        name = replace(name, accepts_twin=False)  # the step finds the key again by name and fingerprint

        def read_source(replica: Replica, token: Token) -> ImportSource:
            key = find_one(token, name, (ObjectClass.SECRET, ObjectClass.PRIVATE), replica.name)
            key_spec(key)
            hash_name = oaep_hash(token.objects.describe())
            public = self._read_public_key(token, key)
            inputs = self.use(PlannedTokens).inputs(replica, token)
            return ImportSource(replica=replica, key=key, hash=hash_name, public=public, token=inputs)

        return self.connection.token_opener.read(replicas, seconds, read_source)

    def plan_import_into_new(
        self, source: ImportSource, new: NewKmsKey, purpose: str | None, expires: datetime | None
    ) -> Plan:
        """Plan to create a KMS key and to import the source key into it.

        Args:
            purpose: The value of `--for`, such as `sign`; None to derive it from the key's attributes.
            expires: When KMS deletes the material; None for never.
        """
        key = source.key
        replica = source.replica
        description = new.description or f"{key.identity} of {replica.cluster_id or replica.name}"
        new = replace(new, spec=key_spec(key), usage=key_usage(key, purpose), description=description)
        steps = (*self.use(KmsKeys).creation_steps(new), *_import_steps(source, expires, None, new.alias))
        return self._build_plan(source, new.alias or "a new KMS key", "kms-import", steps, expires)

    def plan_import_into(self, source: ImportSource, target: KmsKey, expires: datetime | None) -> Plan:
        """Plan to import the source key into an existing KMS key.

        If that key has had material before, KMS accepts only such material again. Raises Conflict if the origin,
        type or state of the KMS key does not allow the import.
        """
        if (target.origin, target.spec) != (KmsOrigin.IMPORTED, key_spec(source.key)):
            why = f"it is {target.spec} with origin {target.origin}, not {key_spec(source.key)} with origin EXTERNAL"
            raise Conflict(f"cannot import into {target.name}", why, "omit --into to create a KMS key")
        check_state(target, "import into", KmsKeyState.PENDING_IMPORT, KmsKeyState.ENABLED, KmsKeyState.DISABLED)
        steps = _import_steps(source, expires, target.arn, next(iter(target.aliases), ""))
        if target.state == KmsKeyState.DISABLED:  # it shows no public key, and KMS accepts only its earlier material
            steps = steps[:1]
        return self._build_plan(source, target.name, target.key_id, steps, expires)

    def _build_plan(
        self, source: ImportSource, target_name: str, subject: str, steps: tuple[Step, ...], expires: datetime | None
    ) -> Plan:
        """Assemble the plan, with the precondition that the key can be wrapped.

        Args:
            target_name: The KMS key as the plan's title names it.
            subject: What the operation is about, in place of a cluster.
        """
        key = source.key
        check_expiry(expires, self.clock.now())
        title = f"import {key.identity} into {target_name}"
        warnings = tuple(_warnings(key, expires))
        return self.connection.plan(
            "kms", title, None, steps, (can_be_wrapped(key),), subject=subject, warnings=warnings
        )

    def _read_public_key(self, token: Token, key: Key) -> bytes:
        """Return the public half of a private key as DER; empty if there is none or it is ambiguous.

        An RSA private key carries its public numbers. An EC key needs exactly one matching public key object.
        """
        from hsmctl.key.io.key_files import KeyFormats

        public_keys = pair_of(token, key).public if key.key_type == "EC" else ()
        candidates = (key,) if key.key_type == "RSA" else public_keys
        if len(candidates) == 1:
            return KeyFormats().encode_public_object(candidates[0], token.objects.values(candidates[0]), "der")
        return b""


@dataclass(frozen=True, kw_only=True)
class ImportKey(KmsKeyStep):
    """Imports a key, which can be repeated, as KMS accepts the same material. The key and its token add inputs."""

    action = KmsAction.IMPORT_KMS_KEY
    permissions = ("kms:GetParametersForImport", "kms:ImportKeyMaterial")
    impact = Impact.NONE
    is_repeatable = True

    algorithm: str
    hash: str
    expires: str
    """When KMS deletes the material, in ISO 8601; empty for never."""
    on: str
    """The name of the token that holds the key."""
    realm: str
    """The id of the token's cluster; empty if it has none. Journals store it under this name."""
    kms_alias: str = ""
    """The alias of the KMS key; empty if it has none, or an earlier release made the plan."""

    @override
    def uses(self, results: StepResults) -> Uses:
        return token_uses(self.planned, results)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Get a wrapping key from KMS, wrap the key on its token, upload it, and note its source in the journal."""
        key_id = self._key_id(results)
        key = key_of_inputs(self.planned.inputs)
        kms = self.service.use(AwsKmsKeys)
        parameters = yield from self._when_visible(partial(kms.import_parameters, algorithm=self.algorithm), results)
        yield f"wrapping the key on {self.on}"
        with self.service.use(PlannedTokens).open_token(self.planned.inputs, self.realm, seconds_left()) as (
            replica,
            token,
        ):
            wrapped = self._wrap_key(replica, token, _find_planned_key(token, key), parameters, self.hash)
        expires = datetime.fromisoformat(self.expires) if self.expires else None
        send = partial(kms.import_material, token=parameters.token, wrapped=wrapped, expires=expires)
        yield from self._when_visible(send, results)
        plain_id = key_id.rpartition("/")[2]
        self.service.journal.append(IMPORT_RECORD, {**key_inputs(key), KEY_ID: plain_id, "source_cluster": self.realm})
        ends = (yield from self._read_expiry(key_id, expires)) if self.kms_key_id else expires
        name = self.kms_alias or plain_id
        self.service.use(ExpiryNotes).note_import(plain_id, name, ends, uri_of(key.identity), self.realm)
        outcome = {"expires": instant(ends) if ends else "never"}
        if _is_earlier(ends, expires):
            outcome["other_material"] = "the KMS key stops working then, unless you renew its other material too"
        return outcome

    def _read_expiry(self, key_id: str, sent: datetime | None) -> Wait[datetime | None]:
        """Return when an existing KMS key stops working, after an import with the expiry `sent`.

        A key that was rotated has several materials, and KMS shows the earliest expiry. For some seconds it may also
        still show the one from before the import.
        """
        deadline = self.service.clock.monotonic() + STALE_ANSWER_TIMEOUT.total_seconds()
        while (key := self.service.use(AwsKmsKeys).describe(key_id)) and _is_earlier(key.expires, sent):
            if self.service.clock.monotonic() >= deadline:
                return key.expires
            yield "waiting until KMS shows the new expiry"
            self.service.clock.sleep(self.service.connection.poll_interval)
        return sent

    def _wrap_key(
        self, replica: Replica, token: Token, key: Key, parameters: ImportParameters, hash_name: str
    ) -> bytes:
        """Wrap the key for KMS. The temporary keys on the token are deleted, as are those of an interrupted run."""
        transport = self.service.use(TransportKeys)
        oaep = Mechanism(name="RSA_PKCS_OAEP", hash=hash_name)
        transport.delete_leftovers(replica, token)
        with transport.temporary(replica, token) as name:
            numbers = {"modulus": parameters.modulus, "public_exponent": parameters.exponent}
            wrapping_key = token.objects.create(
                {**_WRAPPING_KEY_TEMPLATE, **numbers, "label": name.label, "id": name.key_id}
            )
            if key.identity.object_class is ObjectClass.SECRET:
                return token.uses.wrap(wrapping_key, key, oaep).data
            aes_key = transport.create_aes_key(token, name)
            aes_mechanism = aes_key_wrap(token.objects.describe())
            return token.uses.wrap(wrapping_key, aes_key, oaep).data + token.uses.wrap(aes_key, key, aes_mechanism).data


@dataclass(frozen=True, kw_only=True)
class CheckPublicKey(KmsKeyStep):
    """Checks the public key in KMS after the import."""

    action = KmsAction.CHECK_KMS_KEY
    effect = Effect.WAIT
    permissions = ("kms:GetPublicKey",)
    impact = Impact.NONE

    public: str
    """The expected public key, as DER in hex."""

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        key_id = self._key_id(results)
        public = yield from self._when_visible(self.service.use(AwsKmsKeys).public_key, results)
        if public.hex() != self.public:
            why = "its public key differs from the one in the source with the same label and id"
            raise OperationFailed(
                f"KMS key {key_id}",
                why,
                Command("kms key disable", key_id, cluster=None) + "; " + Command("key lint", cluster=SAME_CLUSTER),
            )
        return {"public_key": "the same in KMS and in the source"}


def _import_steps(source: ImportSource, expires: datetime | None, key_id: str | None, alias: str) -> tuple[Step, ...]:
    """Return the steps that import the key, wait until it is enabled, and compare its public key if known.

    Args:
        key_id: The ARN of the target; None if an earlier step creates it.
    """
    replica = source.replica
    importing = ImportKey(
        kms_key_id=key_id,
        algorithm=source.algorithm,
        hash=source.hash,
        expires=expires.isoformat() if expires else "",
        on=replica.name,
        realm=replica.cluster_id or "",
        kms_alias=alias,
    )
    import_step = importing.step(f"wrap {source.key.identity} on {replica.name} ({source.algorithm}) and import it")
    import_step = replace(import_step, inputs={**key_inputs(source.key), **import_step.inputs, **source.token})
    check_step = CheckPublicKey(kms_key_id=key_id, public=source.public.hex()).step(
        "check that KMS has the same public key"
    )
    return import_step, wait_step(KmsKeyState.ENABLED, key_id), *((check_step,) if source.public else ())


def _is_earlier(shown: datetime | None, sent: datetime | None) -> bool:
    """Return whether KMS shows an earlier expiry than it was given, beyond rounding. None is never."""
    return shown is not None and (sent is None or shown < sent - _ROUNDING)


def _warnings(key: Key, expires: datetime | None) -> Iterator[str]:
    if expires:
        yield f"KMS deletes its copy on {instant(expires)}; before that, import it again with --into"
    yield f"keep {key.identity}: KMS cannot restore imported key material"
    if key_spec(key) == SYMMETRIC:
        yield "KMS has its own ciphertext format: KMS and the HSM cannot decrypt each other's data"


def _find_by_label_and_id(token: Token, key: Key) -> list[Key]:
    """Return the token's objects that have this key's id and label, whatever their class."""
    candidates = token.objects.find({"label": key.identity.label, "id": key.identity.key_id})
    return [candidate for candidate in candidates if candidate.identity[1:] == key.identity[1:]]


def _find_planned_key(token: Token, planned_key: Key) -> Key:
    """Find the key on the token again; raise Conflict if it is no longer the one that the plan showed.

    Besides its class, id and label, its `material` must be the same: a digest that tells one key value from another.
    """
    for key in _find_by_label_and_id(token, planned_key):
        if (key.identity, key.material) == (planned_key.identity, planned_key.material):
            return key
    raise Conflict(
        str(planned_key.identity),
        "the source key has changed since the plan was made",
        Command("key list", cluster=SAME_CLUSTER),
    )
