"""Plans and runs `key copy`, which copies keys to an unrelated token without ever exposing them in plain form.

The target generates an RSA key pair. The source wraps a new AES key with the pair's public key, and the key itself with
the AES key; the target unwraps both. Original and copy then answer the same challenge, to prove that they are the same
key. The temporary *transport keys* are written to the journal before they exist and deleted afterwards
(`key.creating.transport_keys`).

The tokens, called the *ends* "from" and "to", are used one after the other, because they may share a PKCS#11 module.

Three things are never done: copying a key from an HSM to software or to a lab; copying to a token whose serial number
the context does not set, or to a cluster that it does not name; copying a key that only a trusted key may wrap.
"""

import json
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import ClassVar, override

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, DeviceError, NotFound, Partial, Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.base.polling import Wait
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.action import Action
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.interlock import BREAK_WAIVER
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.connection import Service
from hsmctl.host.rules.quorum import approvals
from hsmctl.key.cloudhsm_limits import CloudHsmLimits
from hsmctl.key.copying.restricted_copy import check_copy, create_copy
from hsmctl.key.creating.excess_rights import reject_new_key
from hsmctl.key.creating.if_missing import check_existing_copy
from hsmctl.key.creating.labels import (
    LabelChecks,
    conflicts_among,
    read_back,
)
from hsmctl.key.creating.transport_keys import TransportKeys, aes_key_wrap
from hsmctl.key.creating.wait_step import replication_check
from hsmctl.key.finding.chain_warnings import copy_warnings
from hsmctl.key.finding.cli_reports import ClusterKeys, advise_cli_approval
from hsmctl.key.finding.public_keys import public_key_of
from hsmctl.key.finding.stored_chains import StoredChains, certificates_of
from hsmctl.key.planned_tokens import PlannedTokens, token_uses
from hsmctl.key.rules.change_steps import (
    KeyAction,
    TokenInputs,
    allows_duplicate,
    kind_of,
    plan_names,
    with_label_checks,
)
from hsmctl.key.rules.copy_rules import (
    SECRET,
    CopyEnd,
    CopyRestrictions,
    TokenContent,
    check_cloudhsm_takes,
    check_copyable,
    check_direction,
    check_keys,
    check_mechanisms,
    check_storage,
    check_token_takes,
    copy_template,
    only_related,
    possible_constraints,
    proof_in,
    public_keys_of,
    rename_advice,
    renewal_on_target,
    same_fingerprint,
    with_serials,
)
from hsmctl.key.rules.left_behind import left_behind_warnings
from hsmctl.key.rules.rights import lost_restrictions
from hsmctl.key.token_errors import explain_certificate_storage
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch, pair_of
from hsmctl.token.rules.algorithms import ORDER_BYTES
from hsmctl.token.rules.key import CLASS_NUMBERS, Constraints, Identity, Key, ObjectClass, ProofKind
from hsmctl.token.rules.key_data import Value
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_pairs import other_halves
from hsmctl.token.rules.key_record import key_inputs, key_of_inputs
from hsmctl.token.rules.mechanism import Mechanism, TokenFacts
from hsmctl.token.rules.pkcs11_uri import uri_of
from hsmctl.token.rules.proof import NONCE_BYTES, verify_signatures
from hsmctl.token.rules.replica import Reading, Replica
from hsmctl.token.rules.stored_certificate import is_ca_certificate
from hsmctl.token.rules.transport_name import TransportName, is_software, oaep_hash
from hsmctl.token.rules.whole_key import certificates_left, keys_left

_FALLBACK_OAEP_HASH = "sha1"
"""The hash to try last. Tokens do not list their OAEP hashes, and some use SHA-1 whatever is requested."""


@dataclass(frozen=True, slots=True)
class _ChallengeResult:
    """How the original and its copy answered one challenge."""

    same: bool | None
    """None if their answers cannot be compared."""
    why_not: str = ""


@dataclass(frozen=True, slots=True)
class _WrappedKey:
    """A wrapped key on its way from source to target."""

    sealed: bytes
    """The temporary AES key, under RSA-OAEP."""
    data: bytes
    """The key, wrapped with the temporary AES key."""
    original: Key
    """The key as the source lists it."""
    hash_name: str
    """The OAEP hash."""
    public: Mapping[str, Value]
    """Public values that the target needs to unwrap the key."""


class KeyCopy(Service):
    """Plans copies."""

    def plan(
        self,
        source: CopyEnd,
        target: CopyEnd,
        names: Sequence[KeyName],
        choose: Callable[[Sequence[Key]], Sequence[Key]],
        account: str,
        *,
        allow_duplicate: bool = False,
        if_missing: bool = False,
        dry_run: bool = False,
        allow_break: str = "",
    ) -> Plan:
        """Plan to copy keys and the public keys that belong to them.

        Args:
            names: The keys to search for on the source. If empty, `choose` gets all keys.
            choose: Selects the keys to copy from those that were found.
            account: The AWS account id; empty if neither end is a cluster.
            dry_run: Use no key, not even to compare it with an existing copy.
            allow_break: The reason for copies that lack the restrictions which the target turns out to refuse.
        """

        def find_originals(search: KeySearch) -> None:
            search.find_candidates(names)
            search.find_loose_certificates()

        source_content, source_inputs = self._read_end(source, "from", find_originals)
        selected = tuple(choose(source_content.keys))
        if not selected:
            raise NotFound("no key to copy", f"no key on {source.replica.name} matches", source.command("key list"))
        objects = (*selected, *public_keys_of(selected, source_content.keys))
        certificates = certificates_of(objects, source_content.keys)
        has_issuers = bool(certificates and StoredChains(source_content.keys).issuers(certificates))

        def find_namesakes(search: KeySearch) -> None:
            search.find_labels(key.identity.label for key in objects)
            search.find_identities(key.identity for key in objects if not key.identity.label)
            search.find_labels(certificate.identity.label for certificate in certificates)
            search.find_each({"id": key_id} for key in certificates if (key_id := key.identity.key_id))
            # The target may have the issuers under other labels, and any certificate shows that its storage is on.
            if has_issuers or (certificates and search.why_no_certificates):
                search.try_certificates()

        target_content, target_inputs = self._read_end(target, "to", find_namesakes)
        label_checks: tuple[Precondition, ...] = ()
        if not allow_duplicate:
            label_checks = self._label_checks(objects, source, target, target_content.keys)
        name_for = plan_names(source_content.keys)
        copies = []
        losses = {}
        for key, constraints in zip(objects, self._read_constraints(source, objects), strict=True):
            kept, losses[key] = possible_constraints(key, constraints, to_cloudhsm=target_content.facts.is_cloudhsm)
            step = copy_step(key, name_for(key), source, target, source_inputs | target_inputs)
            inputs = CopyRestrictions(constraints=json.dumps(kept) if kept else None, allow_break=allow_break or None)
            copies.append((key, step.with_inputs(inputs)))
        uncompared = []
        if if_missing:
            has_copy = {
                key: not renewal_on_target(key, target_content.keys, target)
                and self._has_copy(step, key, target_content, dry_run=dry_run)
                for key, step in copies
            }
            uncompared = [_uncompared_check(key, target) for key in objects if has_copy[key] is None]
            for key, step in copies:
                if has_copy[key] is not False:
                    losses[key] = self._check_existing_constraints(step, key, target, target_content)
            copies = [(key, step) for key, step in copies if has_copy[key] is False]
        missing = [key for key, _ in copies]
        steps = (step for _, step in copies)
        noun = "objects" if len(objects) > 1 else "object"
        return Plan(
            title=self.use(PlannedTokens).title(f"copy {len(objects)} {noun} to {target.replica.name}", source.replica),
            region="",
            account=account,
            made_at=self.clock.now(),
            cluster_id=target.cluster_id,
            subject="" if target.cluster_id else target.replica.name,
            noun="key",
            steps=(
                *with_label_checks(steps, allow_duplicate=allow_duplicate),
                *replication_check(objects, target.replica, target.cluster_id),
            ),
            preconditions=(
                *check_direction(source, target, source_content, target_content),
                *check_mechanisms(objects, source, source_content.facts, "wrap"),
                *check_mechanisms(objects, target, target_content.facts, "unwrap"),
                *check_token_takes(objects, target, target_content.facts),
                *check_copyable(objects, source_content.keys, source),
                *check_cloudhsm_takes(objects, self.use(CloudHsmLimits).limits_of(target.replica)),
                *check_keys(missing, target_content.keys, source, target),
                *check_storage(missing, target_content),
                *label_checks,
                *(refusal for refusals in losses.values() for refusal in refusals),
                *uncompared,
                *(self._quorum_checks(source, missing) if dry_run else ()),
            ),
            warnings=tuple(_not_copied_warnings(objects, source_content.keys, target_content.keys, source, target)),
        )

    def _quorum_checks(self, source: CopyEnd, objects: Sequence[Key]) -> Iterator[Precondition]:
        """Refuse the keys whose wrapping needs approvals. That costs a session, and a real copy is told by the HSM."""
        wrapped = [key for key in objects if key.identity.object_class in (ObjectClass.PRIVATE, ObjectClass.SECRET)]
        if not (wrapped and source.replica.cluster_id and self.connection.host_names(source.replica.cluster_id)):
            return
        try:
            reports = self.use(ClusterKeys).reports(source.replica, wrapped, seconds_left())
        except (Conflict, Unreachable) as error:
            yield Precondition(what="no key needs approvals", holds=True, unknown=True, why=str(error))
            return
        for key, report in zip(wrapped, reports, strict=True):
            if report and approvals(report.manage_quorum or 0):
                yield Precondition(
                    what=f"{key.title} can be wrapped without approvals",
                    problem=f"{key.title} has a quorum",
                    holds=False,
                    why=f"wrapping it needs {report.manage_quorum} approvals, which PKCS#11 cannot pass",
                    fix=advise_cli_approval(report),
                )

    def _read_constraints(self, end: CopyEnd, objects: Sequence[Key]) -> list[Constraints]:
        def read(_: Replica, token: Token) -> list[Constraints]:
            return [token.objects.constraints(key) if key.key_type else {} for key in objects]

        return self.connection.token_opener.read([end.replica], seconds_left(), read)

    def _check_existing_constraints(
        self, step: Step, original: Key, target: CopyEnd, content: TokenContent
    ) -> list[Precondition]:
        """Return a refusal if the copy that the target has lacks a constraint that a new one would get."""
        wanted = CopyRestrictions.of(step.inputs).wanted
        if not wanted:
            return []
        (present,) = self._read_constraints(target, [key for key in content.keys if key.identity == original.identity])
        missing = [name for name, value in wanted.items() if present.get(name) != value]
        why = f"{target.replica.name} has a copy without it"
        return [lost_restrictions(original, missing, why, "delete that copy first")] if missing else []

    def _has_copy(self, step: Step, original: Key, target: TokenContent, *, dry_run: bool) -> bool | None:
        """Return whether the target has exactly one object of this name; raise AlreadyExists if that differs.

        A dry run returns None if only using both keys could show that they have the same value.
        """
        copies = [key for key in target.keys if key.identity == original.identity]
        if len(copies) != 1:
            return False
        is_same = same_fingerprint(original, copies[0])
        template = copy_template(original, to_cloudhsm=target.facts.is_cloudhsm)
        if is_same is None and original.identity.object_class in SECRET:
            if dry_run:
                check_existing_copy(copies[0], template, has_value=True)
                return None
            is_same = CopyKey.for_step(step, self).compare(original).same
        check_existing_copy(copies[0], template, has_value=bool(is_same))
        return True

    def _label_checks(
        self, objects: Sequence[Key], source: CopyEnd, target: CopyEnd, on_target: Sequence[Key]
    ) -> tuple[Precondition, ...]:
        """Check that the copies share no label with an unrelated object of the target, nor with each other."""
        if doubled := conflicts_among(objects, source.replica.name, lambda keys: rename_advice(keys, keys, source)):
            return doubled
        # `check_keys` reports the objects that are there already.
        identities = {key.identity for key in objects}
        labels = {identity.label for identity in identities} - {b""}
        holders = [key for key in on_target if key.identity.label in labels and key.identity not in identities]
        fix = rename_advice(objects, holders, target)
        return self.use(LabelChecks).preconditions(target.replica, objects, holders, fix=fix)

    def _read_end(
        self, end: CopyEnd, name: str, find: Callable[[KeySearch], object]
    ) -> tuple[TokenContent, dict[str, str]]:
        """Read a token's description and the keys that `find` collects, and return step inputs that identify it.

        Args:
            name: "from" or "to".
        """

        def read_token(replica: Replica, token: Token) -> tuple[TokenContent, dict[str, str]]:
            facts = token.objects.describe()
            search = KeySearch.for_token(token)
            find(search)
            content = TokenContent(facts=facts, keys=search.keys, storage_off=search.why_no_certificates)
            return content, self.use(PlannedTokens).inputs(replica, token, name)

        return self.connection.token_opener.read([end.replica], seconds_left(), read_token)


class CopyKey(Action[Service]):
    """Copies one object. Its inputs are those of the object, of both ends, and `CopyRestrictions`."""

    action = KeyAction.COPY_KEY
    reasons: ClassVar = {BREAK_WAIVER: "allow_break"}

    @classmethod
    @override
    def upgrade(cls, step: Step, plan: Plan, service: Service) -> Step:
        return with_serials(step, plan)

    @property
    @override
    def impact(self) -> Impact:
        return Impact.FINAL if self.planned.effect is Effect.DESTROY else Impact.NONE

    @override
    def uses(self, results: StepResults) -> Uses:
        return token_uses(self.planned, results)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Run one copy step. A copied secret that fails the comparison with its original is deleted."""
        key = key_of_inputs(self.planned.inputs)
        if key.identity.object_class not in SECRET:
            yield f"creating {uri_of(key.identity)} on {TokenInputs.at(self.planned.inputs, 'to').name}"
            self._create_public(key)
            return {}
        original = yield from self._copy_secret(key)
        yield "checking that both sides hold the same key"
        with _after_unwrap(original):
            comparison = self.compare(original)
        if comparison.same is not False:
            return _proof_results(results, original, comparison)
        with self._open_token("to") as (target, token):
            what = f"cannot copy {original.identity}"
            raise reject_new_key(
                token, _find_one(token, original), what, "the copy has another key value", _list_hint(target)
            )

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Return the results of an interrupted copy step if the copy exists, or None if it must be repeated.

        Somebody else may have created the object on the target in the meantime. It is therefore changed only if nothing
        shows it to be another key, and deleted only if it is known to be the same key.
        """
        key = key_of_inputs(self.planned.inputs)
        for end in ("from", "to"):
            with self._open_token(end) as (replica, token):
                self._transport.delete_leftovers(replica, token, copy_to=_target_of(self.planned))
        with self._open_token("to") as (target, token):
            if not token.objects.find(_search_attributes(key)):
                return None
            copy = _find_one(token, key)
        with self._open_token("from") as (source, token):
            original = _find_unchanged(token, key, source)
        fingerprints_agree = same_fingerprint(original, copy)
        is_secret = key.identity.object_class in SECRET
        comparison = _ChallengeResult(same=None)
        if is_secret:
            comparison = self.compare(original)
        if fingerprints_agree is False or comparison.same is False:
            why = f"{target.name} has an object with the same class, id and label, but another value"
            raise Conflict(f"cannot copy {key.identity}", why, _list_hint(target))
        with self._open_token("to") as (target, token):
            check_copy(token, self.planned, original, copy, delete=bool(fingerprints_agree or comparison.same))
        if is_secret:
            return _proof_results(results, original, comparison)
        return {}

    def _copy_secret(self, key: Key) -> Wait[Key]:
        """Copy one private or secret key, and return it as the source lists it.

        The wrap and the unwrap are tried at most twice: with the OAEP hash that the two tokens are expected to support,
        and with SHA-1 if the target could not unwrap that. The target's temporary key pair is deleted in either case.
        """
        with ExitStack() as later_errors, self._transport.reserve_name() as name:
            with self._open_token("to") as (target, token):
                self._transport.delete_leftovers(target, token)
                self._transport.begin(target, token, name, copy_to=_target_of(self.planned))
            try:
                yield f"{target.name} generates a temporary key pair"
                with self._open_token("to") as (target, token):
                    public_numbers = self._transport.create_key_pair(token, name)
                    target_facts = token.objects.describe()
                for forced_hash in ("", _FALLBACK_OAEP_HASH):
                    yield f"{TokenInputs.at(self.planned.inputs, 'from').name} wraps {uri_of(key.identity)}"
                    with self._open_token("from") as (source, token):
                        source_facts = token.objects.describe()
                        _check_earlier_plan(self.planned, source_facts, target_facts)
                        wrapped = self._wrap(
                            source,
                            token,
                            public_numbers,
                            target_facts,
                            forced_hash or oaep_hash(source_facts, target_facts),
                        )
                    yield f"{target.name} unwraps it"
                    with self._open_token("to") as (target, token):
                        earlier = self._check_label(target, token, wrapped.original)
                        if copy := self._unwrap(token, name, wrapped):
                            read_back(target, token, [copy], earlier)
                            later_errors.enter_context(_after_unwrap(key))
                            break
                    yield f"{target.name} could not unwrap RSA-OAEP with SHA-256; trying SHA-1"
            finally:
                with self._open_token("to") as (target, token):
                    self._transport.end(target, token, name)
        return wrapped.original

    def _wrap(
        self,
        source: Replica,
        token: Token,
        public_numbers: dict[str, bytes],
        target_facts: TokenFacts,
        hash_name: str,
    ) -> _WrappedKey:
        """Wrap the key with a new AES key, and that key with the target's public key; delete both afterwards."""
        self._transport.delete_leftovers(source, token)
        source_facts = token.objects.describe()
        original = _find_unchanged(token, key_of_inputs(self.planned.inputs), source)
        point = {}
        if target_facts.is_nss:
            point = _point_for_nss(token, original)
        with self._transport.temporary(source, token, copy_to=_target_of(self.planned)) as name:
            aes_key = self._transport.create_aes_key(token, name)
            # Class 2 is a public key, and key type 0 is RSA.
            public: dict[str, Value] = {"class": 2, "key_type": 0, "label": name.label, "id": name.key_id, "wrap": True}
            rsa_key = token.objects.create({**public, **public_numbers, "encrypt": False, "verify": False})
            sealed = token.uses.wrap(rsa_key, aes_key, Mechanism(name="RSA_PKCS_OAEP", hash=hash_name)).data
            data = token.uses.wrap(aes_key, original, aes_key_wrap(source_facts)).data
            return _WrappedKey(sealed, data, original, hash_name, point)

    def _unwrap(self, token: Token, name: TransportName, wrapped: _WrappedKey) -> Key | None:
        """Unwrap the key with its original attributes, and delete a copy that differs from the original.

        Return None if the target could not unwrap the AES key and another OAEP hash should be tried.
        """
        facts = token.objects.describe()
        original = wrapped.original
        try:
            aes_key = self._transport.unwrap_aes_key(token, wrapped.sealed, wrapped.hash_name, name)
        except DeviceError:
            if wrapped.hash_name == _FALLBACK_OAEP_HASH:
                raise
            return None
        unwrap = partial(token.uses.unwrap, aes_key, wrapped.data, aes_key_wrap(facts))
        return create_copy(token, self.planned, original, wrapped.public, unwrap)

    def _create_public(self, key: Key) -> None:
        """Copy a public key or certificate by creating it on the target from its values."""
        with self._open_token("from") as (source, token):
            original = _find_unchanged(token, key, source)
            values = token.objects.values(original)
        with (
            self._open_token("to") as (target, token),
            explain_certificate_storage(target, token, key.identity.object_class),
        ):
            self._check_label(target, token, original)
            create_copy(token, self.planned, original, values, token.objects.create)
            if key.identity.object_class is ObjectClass.CERTIFICATE:
                self.service.use(CertificateNotes).note_stored(target, token)

    def compare(self, original: Key) -> _ChallengeResult:
        """Give the original and the copy the same random challenge, and compare their answers.

        Each token uses its key on the challenge, and returns a *proof*: a digest of the output, or an ECDSA signature.
        Such signatures differ each time, so `verify_signatures` checks them with the public keys and replaces them by
        digests.

        The answers are compared only if there is a digest and both tokens used the same operation and mechanism
        (`how`). Otherwise `same` is None: the copy is kept, but reported as not proved.
        """
        from hsmctl.token.io.ecdsa import SignatureVerifier

        nonce = secrets.token_bytes(NONCE_BYTES)
        readings = []
        for end in ("from", "to"):
            with self._open_token(end) as (replica, token):
                if len(token.objects.find(_search_attributes(original))) > 1:
                    return _ChallengeResult(same=None, why_not="a challenge would also use other keys of its name")
                proved = token.prove(nonce, {original.identity}, among=_identities_for_proof(token, original))
                readings.append(Reading(replica, Ok(only_related(proved, original))))
        verifier = SignatureVerifier()
        source, target = (
            proof_in(reading, original)
            for reading in verify_signatures(readings, nonce, verifier.fits, verifier.certify)
        )
        if ProofKind.DIGEST not in (source.kind, target.kind) or source.how != target.how:
            why_not = source.reason or target.reason or "source and target use different mechanisms"
            return _ChallengeResult(same=None, why_not=why_not)
        return _ChallengeResult(same=source.value == target.value)

    def _check_label(self, target: Replica, token: Token, original: Key) -> list[Key] | None:
        """Raise Conflict if the copy's name has been taken since the plan was made."""
        _check_name_unused(token, original, target)
        return (
            None
            if allows_duplicate(self.planned)
            else self.service.use(LabelChecks).check_copy(target, token, original)
        )

    def _open_token(self, end: str) -> AbstractContextManager[tuple[Replica, Token]]:
        return self.service.use(PlannedTokens).open_token(
            self.planned.inputs, TokenInputs.at(self.planned.inputs, end).cluster, seconds_left(), end
        )

    @property
    def _transport(self) -> TransportKeys:
        return self.service.use(TransportKeys)


def copy_step(key: Key, name: str, source: CopyEnd, target: CopyEnd, tokens: Mapping[str, str]) -> Step:
    """Return a step that copies one object; `tokens` are the inputs that identify both ends."""
    source_inputs = TokenInputs(name=source.replica.name, cluster=source.cluster_id or "")
    target_inputs = TokenInputs(name=target.replica.name, cluster=target.cluster_id or "")
    ends = source_inputs.stored_as("from") | target_inputs.stored_as("to")
    route = f"from {source.replica.name} to {target.replica.name}"
    secret = key.identity.object_class in SECRET
    # Exporting a key cannot be undone, so this step needs the same confirmation as a deletion.
    effect = Effect.DESTROY if secret else Effect.CHANGE
    return replace(
        CopyKey().step(f"copy {key.identity.object_class} {name} {route}"),
        effect=effect,
        inputs={**key_inputs(key), **ends, **tokens},
        group=f"copy {kind_of(key)} {route}",
        key_label=str(key.identity),
    )


def _not_copied_warnings(
    objects: Sequence[Key], on_source: Sequence[Key], on_target: Sequence[Key], source: CopyEnd, target: CopyEnd
) -> Iterator[str]:
    halves = other_halves(objects, on_source)
    for key in halves:
        yield f"the private key {key.identity} is not copied; to copy the whole pair, name it too"
    options = {"--from": source.replica.name, "--to": target.replica.name}
    if user := source.replica.user or target.replica.user:
        options["--crypto-user"] = user
    command = partial(Command, "key copy", cluster=None, options=options)
    settled = {(key.identity, key.material) for key in (*halves, *on_target)}
    # Whoever copies an issuer does not mean the key of its CA.
    leaves = [key for key in objects if not (key.is_certificate and is_ca_certificate(key))]
    parts = [*certificates_left(objects, on_source), *keys_left(leaves, on_source)]
    for part in (*objects, *parts):
        is_new = (part.identity, part.material) not in settled
        is_refused = part in objects and any(key.identity == part.identity for key in on_target)
        if is_new and not is_refused and (renewal := renewal_on_target(part, on_target, target)):
            settled.add((part.identity, part.material))
            yield f"{target.replica.name} has another certificate for the key of {part.title}; " + renewal
    yield from left_behind_warnings(
        objects, on_source, "not copied", command, lambda part: (part.identity, part.material) not in settled, parts
    )
    yield from copy_warnings(objects, on_source, on_target, command)


def _target_of(step: Step) -> str:
    target = TokenInputs.at(step.inputs, "to")
    return target.cluster or target.name


def _uncompared_check(key: Key, target: CopyEnd) -> Precondition:
    what = f"{key.title} on {target.replica.name} is the same key"
    return Precondition(what=what, holds=True, unknown=True, why="not compared, because a dry run uses no key")


@contextmanager
def _after_unwrap(key: Key) -> Iterator[None]:
    """Turn errors that would mean "nothing has changed" into Partial, so that resuming finds the copy."""
    try:
        yield
    except (Conflict, Denied, DeviceError) as error:
        if isinstance(error, DeviceError) and error.is_cut_off:
            raise
        raise Partial(f"{key.identity} was copied, but not compared", str(error), error.hint) from error


def _identities_for_proof(token: Token, key: Key) -> set[Identity]:
    """Return the identity of a key, and those of the public keys on this token that can verify its signature."""
    identities = {key.identity}
    if key.identity.object_class is ObjectClass.PRIVATE:
        for private in token.objects.find(_search_attributes(key)):
            identities.update(public.identity for public in pair_of(token, private).public)
    return identities


def _proof_results(results: StepResults, key: Key, comparison: _ChallengeResult) -> StepResults:
    """Return the step results that record a comparison. A success never overwrites an earlier "not proved".

    `proved` is the sentence for the operator, and `not_proved` lists the keys of this operation that could not be
    compared.

    Args:
        results: The results of the operation's earlier steps.
    """
    if not comparison.same:
        not_proved = ", ".join(filter(None, (results.get("not_proved"), str(key.identity))))
        return {"proved": f"not proved: {comparison.why_not}", "not_proved": not_proved}
    if "not_proved" in results:
        return {}
    return {"proved": "both keys gave the same answer to one challenge"}


def _check_earlier_plan(step: Step, source_facts: TokenFacts, target_facts: TokenFacts) -> None:
    """Refuse a copy from an HSM to a software token, for a plan that an earlier release made.

    Such plans cannot identify a token that has no serial number, so the token may have changed since.
    """
    source = TokenInputs.at(step.inputs, "from")
    target = TokenInputs.at(step.inputs, "to")
    # `token` is the identity that the plan stored for an end; None if it stored none.
    if None in (source.token, target.token) and is_software(target_facts) and not is_software(source_facts):
        why = f"{target.name} is a software token"
        raise Conflict("keys of an HSM are not copied to software tokens", why, "abandon the operation")


def _point_for_nss(token: Token, original: Key) -> dict[str, Value]:
    """Return the point of an EC key, which NSS needs to unwrap it; it is the end of the SubjectPublicKeyInfo."""
    size = ORDER_BYTES.get(original.curve or "")
    if original.key_type == "EC" and size:
        # An uncompressed point is the byte 0x04 followed by two coordinates of `size` bytes.
        return {"nss_db": public_key_of(token, original)[-1 - 2 * size :]}
    return {}


def _find_unchanged(token: Token, key: Key, replica: Replica) -> Key:
    """Return the object as its token lists it now, after checking that it is still the one in the plan.

    Raises Conflict if the object is gone, or another has its name.
    """
    present = _find_one(token, key)
    if key.material is not None and present.material != key.material:
        why = f"the key on {replica.name} was replaced after the plan was made"
        raise Conflict(f"cannot copy {key.identity}", why, "run the command again")
    return present


def _find_one(token: Token, key: Key) -> Key:
    identity = key.identity
    matches = token.objects.find(_search_attributes(key))
    if len(matches) > 1:
        matches = tuple(match for match in matches if match.material == key.material)
    if len(matches) != 1:
        raise Conflict(
            f"cannot find {identity}",
            f"{len(matches)} objects match instead of one",
            Command("key list", cluster=SAME_CLUSTER),
        )
    return matches[0]


def _check_name_unused(token: Token, key: Key, target: Replica) -> None:
    identity = key.identity
    if token.objects.find(_search_attributes(key)):
        raise Conflict(
            f"cannot copy {identity}",
            f"{target.name} has an object with the same class, id and label",
            _list_hint(target),
        )


def _list_hint(target: Replica) -> str:
    return Command("key list", cluster=None, options={"--on": target.name, "-o": "wide"})


def _search_attributes(key: Key) -> dict[str, Value]:
    """Return the attributes by which a token finds this object, or another with the same name."""
    identity = key.identity
    return {"label": identity.label, "id": identity.key_id, "class": CLASS_NUMBERS[identity.object_class]}
