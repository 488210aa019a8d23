"""Finds the key that a command with --if-missing would create, and refuses one that differs from the request."""

import hashlib
import hmac
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from hsmctl.aws.cluster import is_id
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import AlreadyExists, UsageError
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Service
from hsmctl.key.creating.interruption import hold_during_creation
from hsmctl.key.creating.labels import (
    LabelChecks,
    check_not_empty,
    renewal_hint,
)
from hsmctl.key.creating.unwrap_checks import with_size_and_check_value
from hsmctl.key.finding.cli_reports import ClusterKeys
from hsmctl.key.finding.public_keys import has_public_key
from hsmctl.key.io.claims import claim
from hsmctl.key.rules.change_steps import new_identities
from hsmctl.key.rules.import_templates import KEY_TYPE_NUMBERS, ImportOptions, import_attributes, import_template
from hsmctl.key.rules.key_access import KeyAccess
from hsmctl.key.rules.rights import as_words, rights_of_spec
from hsmctl.key.rules.share_checks import is_as_wanted
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.key import Key, KeyKind, KeySpec, ObjectClass, text
from hsmctl.token.rules.key_data import Imported
from hsmctl.token.rules.key_pairs import may_share_label
from hsmctl.token.rules.key_purpose import HALVES
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.proof import NONCE_BYTES
from hsmctl.token.rules.replica import Replica


class ExistingKeys(Service):
    """The searches return no objects if the label is free, and raise AlreadyExists with every difference.

    The id is compared only `with_id`, because otherwise it is random.
    """

    def find_generated(
        self, replicas: Sequence[Replica], spec: KeySpec, access: KeyAccess, *, with_id: bool
    ) -> tuple[Key, ...]:
        """Return the secret key, or the two halves, in the order in which `NewKeys.generate` does."""

        def find(_: Replica, token: Token) -> list[Key]:
            holders = KeySearch.for_token(token).find_labels([spec.label])
            return [key for key in holders if key.identity.object_class in HALVES]

        self._take_turn(replicas, spec.label)
        keys = self.connection.token_opener.read(replicas, seconds_left(), find)
        keys = self.use(LabelChecks).without_other_users(replicas[0], keys)
        if keys:
            keys.sort(key=lambda key: key.identity.object_class)
            _refuse(spec.label, [*_spec_differences(keys, spec, with_id=with_id)])
            _refuse(spec.label, [*self._access_differences(replicas[0], keys[0], access)])
        return tuple(keys if access.has_quorum else reversed(keys))

    def find_imported(
        self, replicas: Sequence[Replica], imported: Imported, wanted: ImportOptions, *, with_id: bool
    ) -> tuple[Key, ...]:
        """Return the object of a file, followed by its certificates."""
        self._take_turn(replicas, wanted.label)
        find = partial(_find_file_objects, imported=imported, wanted=wanted, with_id=with_id)
        keys = self.connection.token_opener.read(replicas, seconds_left(), find)
        if keys and imported.object_class in HALVES:
            _refuse(wanted.label, [*self._access_differences(replicas[0], keys[0], wanted.access)])
        return keys

    def find_computed(
        self,
        replicas: Sequence[Replica],
        kind: KeyKind,
        wanted: ImportOptions,
        has_value: Callable[[Replica, Token, Key], bool],
        *,
        with_id: bool,
    ) -> Key | None:
        """Return a key whose value only the token knows, because it unwraps or derives it."""
        check_no_duplicate(allow_duplicate=wanted.allow_duplicate)
        object_class = ObjectClass.SECRET if kind in (KeyKind.AES, KeyKind.GENERIC) else ObjectClass.PRIVATE
        template = import_attributes(kind, object_class, wanted)

        def find(replica: Replica, token: Token) -> Key | None:
            holders = KeySearch.for_token(token).find_labels([wanted.label])
            keys = [key for key in holders if key.identity.object_class is object_class]
            if not keys:
                return None
            key = keys[0]
            if len(keys) > 1:
                _refuse(wanted.label, [f"{len(keys)} objects have that label"])
            if key.key_type != kind.upper():
                _refuse(wanted.label, [f"it is {key.algorithm}, not {kind.upper()}"])
            _refuse(wanted.label, [*_template_differences(key, template, with_id=with_id)])
            if not has_value(replica, token, key):
                _refuse(wanted.label, ["its value is another, or neither a check value nor the journal shows it"])
            return key

        self._take_turn(replicas, wanted.label)
        existing = self.connection.token_opener.read(replicas, seconds_left(), find)
        if existing:
            _refuse(wanted.label, [*self._access_differences(replicas[0], existing, wanted.access)])
        return existing

    def was_made_from(self, replicas: Sequence[Replica], key: Key, source: str) -> bool:
        """Return whether the journal's last creation of a key with this label and id had this `source_digest`."""
        names = [replica.name for replica in replicas]
        label_and_id = (key.identity.label.hex(), key.identity.key_id.hex())
        sources = [
            record.get("made_from")
            for record in self.journal.records()
            if record.get("kind") in ("key-unwrap", "key-derive", "key-import")
            and record.get("on") in names
            and (record.get("label"), record.get("id")) == label_and_id
        ]
        return sources[-1:] == [source] and "local" not in key.attributes  # a local key was generated

    def _take_turn(self, replicas: Sequence[Replica], label: bytes) -> None:
        """Wait for another command of this machine that creates this label, so that its key is found.

        After half of the time limit the command goes on; `read_back` then decides, as it does between machines.
        """
        check_not_empty(label)
        places = sorted({replica.cluster_id or replica.name for replica in replicas})
        name = "label-" + hashlib.sha256(repr((places, label)).encode()).hexdigest()
        deadline = self.clock.monotonic() + seconds_left() / 2
        while self.clock.monotonic() < deadline:
            with ExitStack() as lock:
                if lock.enter_context(claim(self.connection.settings.state_folder / "locks", name)):
                    hold_during_creation(lock)
                    return
            self.clock.sleep(0.1)

    def _access_differences(self, replica: Replica, key: Key, access: KeyAccess) -> Iterator[str]:
        """Compare owner, users and quorum. Further users are no difference: `key share` may have added them."""
        if not (is_id(replica.cluster_id) and self.connection.host_names(replica.cluster_id)):
            if access.users:
                yield "only a cluster's client host can tell with whom it is shared"
            return
        (report,) = self.use(ClusterKeys).reports(replica, [key], seconds_left())
        if report is None:
            yield "cloudhsm-cli does not list it as one key, so its owner is unknown"
            return
        if report.owner not in ("", self.connection.logins.get(replica).user.lower()):
            yield f"it belongs to {report.owner}"
        if report.differing:
            yield f"the HSMs disagree about its {', '.join(report.differing)}"
        for user in access.users:
            if not is_as_wanted(report, user, shared=True):
                yield f"it is not shared with {user}"
        for name, actual, wanted in (
            ("use", report.use_quorum or 0, access.use_quorum),
            ("manage", report.manage_quorum or 0, access.manage_quorum),
        ):
            if max(actual, 1) != max(wanted, 1):  # neither 0 nor 1 needs an approval
                yield f"its {name} quorum is {actual}, not {wanted}"


def check_no_duplicate(*, allow_duplicate: bool) -> None:
    """Refuse --allow-duplicate beside --if-missing."""
    if allow_duplicate:
        raise UsageError("--if-missing and --allow-duplicate", "they are mutually exclusive", "give only one")


def source_digest(by: Key, mechanism: Mechanism, data: bytes) -> str:
    """Return a digest of what decides the value of a key that is unwrapped or derived with the key `by`."""
    fingerprint = by.material.digest if by.material else b""
    parameters = (mechanism.name, mechanism.hash, mechanism.hkdf_salt, mechanism.info)
    parts = (by.identity.label, by.identity.key_id, fingerprint, *parameters, data)
    return hashlib.sha256(repr(parts).encode()).hexdigest()


def check_existing_copy(copy: Key, template: Mapping[str, object], *, has_value: bool) -> None:
    """Refuse an object that has the name of a copy, but other attributes or another value."""
    differences = [*_template_differences(copy, template, with_id=False)]
    if not has_value:
        differences.append("its value is not that of the original, or cannot be compared with it")
    _refuse(copy.identity.label, differences)


def _refuse(label: bytes, differences: Sequence[str], fix: str = "") -> None:
    if differences:
        fix = fix or "choose another label, or see " + Command("key find", text(label), cluster=SAME_CLUSTER)
        raise AlreadyExists(f"key {text(label)} exists, but not as requested", "; ".join(differences), fix)


def _spec_differences(keys: Sequence[Key], spec: KeySpec, *, with_id: bool) -> Iterator[str]:
    first, *others = keys
    classes = [key.identity.object_class for key in keys]
    if first.curve != spec.size and (first.key_type, str(first.bits)) != (spec.kind.upper(), spec.size):
        yield f"it is {first.algorithm}, not {spec.kind.upper()} {spec.size}"
    elif classes != [identity.object_class for identity in new_identities(spec)]:
        yield f"this user sees under that label: {', '.join(classes)}"
    elif not all(may_share_label(first, other) for other in others):
        yield "the private and the public key are no pair"
    else:
        for key in keys:
            template = {**rights_of_spec(spec, key.identity.object_class), "id": spec.key_id}
            yield from _template_differences(key, template, with_id=with_id)


def _template_differences(key: Key, template: Mapping[str, object], *, with_id: bool) -> Iterator[str]:
    if with_id and key.identity.key_id != template["id"]:
        yield f"the {key.identity.object_class} has the id {key.identity.key_id.hex()}"
    actual = {
        name: not value
        for name, value in template.items()
        if isinstance(value, bool) and name not in key.unknown and (name in key.attributes) != value
    }
    if actual:
        yield f"the {key.identity.object_class} has {as_words(actual)}"


def _find_file_objects(
    _: Replica, token: Token, *, imported: Imported, wanted: ImportOptions, with_id: bool
) -> tuple[Key, ...]:
    holders = KeySearch.for_token(token).find_labels([wanted.label])
    keys = [key for key in holders if key.identity.object_class is imported.object_class]
    if not keys:
        return ()
    # A renewed certificate may be stored beside the old one, and a cluster shows the public objects of all users.
    if imported.object_class in (ObjectClass.CERTIFICATE, ObjectClass.PUBLIC):
        keys = [key for key in keys if _has_value(token, key, imported)] or keys
    differences = [*_template_differences(keys[0], import_template(imported, wanted), with_id=with_id)]
    if len(keys) > 1:
        differences.append(f"{len(keys)} objects have that label")
    elif not _has_value(token, keys[0], imported):
        differences.append("its value is not that of the file, or cannot be compared with it")
    stored = token.objects.find({"class": 1}) if imported.certificates else ()
    for certificate in imported.certificates:
        copies = [candidate for candidate in stored if _has_value(token, candidate, certificate)]
        if not copies:
            differences.append("a certificate of the file is not stored")
        keys += [copy for copy in copies[:1] if copy not in keys]
    if differences:
        _refuse(wanted.label, differences, renewal_hint(token, imported, wanted.label))
    return tuple(keys)


def _has_value(token: Token, key: Key, imported: Imported) -> bool:
    """Return whether a fingerprint, a public key, a check value or a test MAC shows that the object is the file's."""
    if imported.object_class in (ObjectClass.PRIVATE, ObjectClass.PUBLIC):
        return has_public_key(token, key, imported.public_key)
    value = bytes(imported.template["value"])
    if imported.object_class is ObjectClass.CERTIFICATE:
        digest = hashlib.sha256(value).digest()
    elif imported.template["key_type"] == KEY_TYPE_NUMBERS[KeyKind.AES]:
        digest = Cipher(algorithms.AES(value), modes.ECB()).encryptor().update(bytes(16))[:3]  # noqa: S305 - as defined
        key = with_size_and_check_value(token, key, None)
    elif key.material is None and key.key_type == "GENERIC" and key.attributes & {"sign", "verify"}:
        return _has_hmac_value(token, key, value)  # CloudHSM has no check value for these
    else:
        digest = hashlib.sha1(value, usedforsecurity=False).digest()[:3]
    return key.material is not None and key.material.digest == digest


def _has_hmac_value(token: Token, key: Key, value: bytes) -> bool:
    mechanism = Mechanism(name="SHA256_HMAC")
    nonce = secrets.token_bytes(NONCE_BYTES)
    mac = hmac.digest(value, nonce, "sha256")
    if "verify" in key.attributes:
        return token.uses.verify(key, mechanism, nonce, mac)
    return token.uses.use("sign", key, mechanism, nonce).data == mac
