"""Makes SoftHSM behave like CloudHSM's PKCS#11 library (SDK 5.18): what it shows and what it refuses.

In each HSM's process, `EmulatedLibrary.install` replaces entries of SoftHSM's function list with the handlers below, so
the emulation gets exactly the calls that the real library would. A handler applies CloudHSM's rules and passes the call
on to SoftHSM, or raises CallFailed to return a CKR_* error.

SoftHSM has no crypto users, so each user gets a SoftHSM token in a slot of its own. A slot therefore stands for a user.
A key that is shared with a user is a copy in that user's token.

The handlers take the C arguments as integers, pointers included; `words(address)` reads and writes the CK_ULONGs there.
Unless a handler says otherwise, `address` and `count` are a template's CK_ATTRIBUTE array and its length. An object's
*form* is its class and key type.

The settings are those of `configure-pkcs11` on the lab's client host. Callers must hold the HSM's module lock
(`Node.lock`).
"""

import ctypes
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property, lru_cache, partial
from inspect import signature
from traceback import print_exc

from hsmctl.agent.inventory import Module, Refused
from hsmctl.lab.client.configuration_file import Installation, LibrarySettings, library_settings
from hsmctl.lab.folder import LabFolder, NodeFolder
from hsmctl.lab.hsm import library_mechanisms as mechanisms
from hsmctl.lab.hsm import library_templates as templates
from hsmctl.lab.hsm.hash_strength import checks_hash_strength, why_too_weak
from hsmctl.lab.hsm.key_quorum import CKA_QUORUM, MANAGEMENT, USAGE, KeyQuorum
from hsmctl.lab.hsm.keyring import CKA_SHARED, SHARED, Keyring
from hsmctl.lab.hsm.library_calls import (
    NO,
    UNAVAILABLE,
    YES,
    CallFailed,
    Cka,
    EmulatedCkr,
    RawMechanism,
    SoftHsm,
    data_at,
    deliver,
    pack_ulongs,
    template_at,
    words,
)
from hsmctl.lab.hsm.library_pairs import ADDED, PairValues
from hsmctl.lab.hsm.library_search import LibrarySearch
from hsmctl.lab.hsm.library_templates import CERTIFICATE, PRIVATE, PUBLIC, SECRET, ClassAndKeyType, TemplateUse
from hsmctl.lab.hsm.object_names import ObjectNames
from hsmctl.lab.hsm.offered import CURVES
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.token.rules.mechanism import LAB_MODEL

_MAX_CERTIFICATES = 60
"""The maximum number of certificates in a cluster."""
_READS_PER_SECOND = 10
_WRITES_PER_SECOND = 1
"""The rate limits of certificate storage, for each HSM of the cluster."""
_CKF_RW_SESSION = 0x2
_KEY_TYPE_BY_MECHANISM = {
    mechanisms.AES_KEY: templates.AES,
    mechanisms.GENERIC_KEY: templates.GENERIC,
    mechanisms.DES3_KEY: templates.DES3,
    mechanisms.RSA_PAIR: templates.RSA,
    mechanisms.EC_PAIR: templates.EC,
}
_SAME_PUBLIC_KEY = (Cka.LABEL, Cka.ID, Cka.MODULUS, Cka.EC_POINT)
"""Two public keys count as the same key if these attributes are equal."""


@dataclass(slots=True)
class _Operation:
    """A sign, verify, encrypt or decrypt operation that a session has begun."""

    mechanism: int
    key: int
    oaep_hash: str = ""
    length: int = 0
    """Bytes of input so far."""


class _ClusterFacts:
    """The client's settings and the number of HSMs; read at most once for a request."""

    def __init__(self, folder: NodeFolder, record: NodeRecord) -> None:
        self._folder = folder
        self._record = record

    @cached_property
    def settings(self) -> LibrarySettings:
        client = Installation.in_host_folder(LabFolder(self._folder.path.parent.parent).client)
        return library_settings(client, self._record.place.cluster_id)

    @cached_property
    def checks_hashes(self) -> bool:
        """Whether ECDSA refuses a hash weaker than the curve: in FIPS mode, under the fault `client-strict-hash`."""
        return checks_hash_strength(self._folder, self._record)

    @cached_property
    def hsms(self) -> int:
        return max(1, sum(1 for _ in self._record.members(self._folder)))


class EmulatedLibrary:
    """The emulated library of one HSM's process.

    It keeps three kinds of state between calls. The client's settings and the number of HSMs last for one request to
    the HSM's process, which may make many PKCS#11 calls (`begin_request`).

    What belongs to a session lasts until C_CloseSession: its slot, the search results that it has not fetched yet, its
    last operation of each kind, and the session keys that it has generated.

    What was learned about an object handle is cached: its form, its quorum values, and whether it is another user's
    public key. C_Initialize drops these caches and the state of all sessions.
    """

    def __init__(
        self,
        folder: NodeFolder,
        record: NodeRecord,
        keyring: Keyring,
        names: ObjectNames,
        others: Callable[[int], Iterable[int]],
        send_event: Callable[[Mapping[str, object]], None],
    ) -> None:
        """Prepare the library; `install` activates it.

        Args:
            record: The HSM's stored description: its cluster, type and mode (`place`), and each user's token.
            keyring: Reads the HSM's keys directly from SoftHSM's object files.
            names: An index of those files, by label and id.
            others: Returns, for a slot, a logged-in session of every other user who has objects.
            send_event: Sends a message to the supervisor, which writes the audit log.
        """
        self._folder = folder
        self._record = record
        self._others = others
        self._send_event = send_event
        self.changed_certificate = False
        """Set when certificate storage changes something; no HSM logs that."""
        self._fips = record.place.mode == "FIPS"
        self._cluster = _ClusterFacts(folder, record)
        self._keyring = keyring
        self._names = names
        self._pairs = PairValues(keyring, names)
        self._bypassed = False
        self._slot_by_session: dict[int, int] = {}
        self._forms: dict[int, ClassAndKeyType] = {}
        self._quorums: dict[int, KeyQuorum] = {}
        self._search_results: dict[int, list[int]] = {}
        self._foreign_objects: dict[int, set[int]] = {}
        """By slot: the public keys and certificates of other users that it has found."""
        self._operations: dict[tuple[int, str], _Operation] = {}
        self._generated_in: dict[int, int] = {}
        """The session of each generated session key, by its handle."""
        self._recent: dict[int, deque[float]] = {_READS_PER_SECOND: deque(), _WRITES_PER_SECOND: deque()}

    @property
    def session_keys(self) -> int:
        """Return the number of generated keys that end with their session."""
        return len(self._generated_in)

    def install(self, module: Module) -> Module:
        """Replace the functions of a loaded SoftHSM, once in a process; returns a module that calls the new ones."""
        self._softhsm = SoftHsm(module.table)
        self._objects = LibrarySearch(self._softhsm, self._keyring, self._names)
        self._read_attributes = self._softhsm.typed("C_GetAttributeValue", 4)
        for name, function in self._handlers().items():
            arity = len(signature(function).parameters)
            self._softhsm.replace(name, arity, partial(self._handle_call, function, self._softhsm.typed(name, arity)))
        return Module(module.path)

    def begin_request(self) -> None:
        """Drop the cached settings, HSM count and key values, so that a new request reads them again."""
        self._cluster = _ClusterFacts(self._folder, self._record)
        self._pairs.forget()

    @property
    def hides_certificates(self) -> bool:
        """Whether the HSM can store certificates, but the client has certificate storage off."""
        return not self._cluster.settings.certificate_storage and self._record.place.hsm_type != "hsm1.medium"

    @contextmanager
    def bypassed(self) -> Iterator[None]:
        """Let calls reach SoftHSM unchanged: cloudhsm-cli does not use this library."""
        self._bypassed = True
        try:
            yield
        finally:
            self._bypassed = False

    def _handlers(self) -> dict[str, Callable[..., int | None]]:
        return {
            "C_Initialize": self._initialize,
            "C_GetInfo": self._info,
            "C_GetTokenInfo": self._token_info,
            "C_GetMechanismList": _mechanism_list,
            "C_GetMechanismInfo": _mechanism_info,
            "C_OpenSession": self._open,
            "C_CloseSession": self._close,
            "C_CreateObject": self._create,
            "C_DestroyObject": self._destroy,
            "C_GetAttributeValue": self._attributes,
            "C_SetAttributeValue": self._set_attributes,
            "C_FindObjectsInit": self._begin_search,
            "C_FindObjects": self._search,
            "C_FindObjectsFinal": self._end_search,
            "C_GenerateKey": self._generate,
            "C_GenerateKeyPair": self._generate_pair,
            "C_WrapKey": self._wrap,
            "C_UnwrapKey": self._unwrap,
            "C_DeriveKey": self._derive,
            **{f"C_{use}Init": partial(self._begin, use) for use in ("Encrypt", "Decrypt", "Sign", "Verify")},
            **{f"C_{use}": partial(self._run, use) for use in ("Encrypt", "Decrypt", "Sign", "Verify")},
            **{f"C_{use}Update": partial(self._update, use) for use in ("Sign", "Verify")},
            **{f"C_{use}Final": partial(self._finish, use) for use in ("Sign", "Verify")},
        }

    def _handle_call(self, function: Callable[..., int | None], original: Callable[..., int], *arguments: int) -> int:
        """Run a handler, or SoftHSM's original function while bypassed, and return the CKR_* value.

        No exception may reach ctypes, which would return CKR_OK.
        """
        try:
            return (original if self._bypassed else function)(*arguments) or 0
        except CallFailed as failed:
            return failed.value
        except LookupError, OSError, Refused, TypeError, ValueError:
            print_exc()
            return EmulatedCkr.GENERAL_ERROR

    def _initialize(self, arguments: int) -> None:
        for cache in (
            self._slot_by_session,
            self._forms,
            self._quorums,
            self._search_results,
            self._foreign_objects,
            self._operations,
        ):
            cache.clear()
        self._generated_in.clear()
        self._objects.forget()
        self._softhsm.call("C_Initialize", arguments)

    def _info(self, info: int) -> None:
        """Emulate C_GetInfo: replace the manufacturer, which follows the two bytes of the version."""
        self._softhsm.call("C_GetInfo", info)
        ctypes.memmove(info + 2, b"CloudHSM".ljust(32), 32)

    def _token_info(self, slot: int, info: int) -> None:
        """Emulate C_GetTokenInfo: replace the manufacturer and the model, which follow the 32 bytes of the label."""
        self._softhsm.call("C_GetTokenInfo", slot, info)
        ctypes.memmove(info + 32, b"Marvell".ljust(32) + LAB_MODEL.encode().ljust(16), 48)

    def _open(self, slot: int, flags: int, application: int, notify: int, session: int) -> None:
        """Emulate C_OpenSession, which refuses read-only sessions. The handle is written to the address `session`."""
        if not flags & _CKF_RW_SESSION:
            raise CallFailed(EmulatedCkr.FUNCTION_FAILED)
        self._softhsm.call("C_OpenSession", slot, flags, application, notify, session)
        self._slot_by_session[words(session)[0]] = slot

    def _close(self, session: int) -> None:
        self._slot_by_session.pop(session, None)
        self._search_results.pop(session, None)
        for use in ("Encrypt", "Decrypt", "Sign", "Verify"):
            self._operations.pop((session, use), None)
        self._generated_in = {key: owner for key, owner in self._generated_in.items() if owner != session}
        self._softhsm.call("C_CloseSession", session)

    def _create(self, session: int, address: int, count: int, made: int) -> None:
        """Emulate C_CreateObject; the new handle is written to the address `made`."""
        template = template_at(address, count)
        if ClassAndKeyType.from_template(template).object_class == CERTIFICATE:
            self._check_certificate(session, template)
            self._softhsm.call("C_CreateObject", session, template, made)
            self._log_certificate("CreateObject", words(made)[0])
        else:
            template = self._complete_template(TemplateUse.CREATE, ClassAndKeyType.from_template(template), template)
            self._softhsm.call("C_CreateObject", session, template, made)

    def _destroy(self, session: int, handle: int) -> None:
        """Emulate C_DestroyObject. Only the owner can destroy a key, but every user a certificate.

        So it refuses another user's public key, and the copy that stands for a shared key in this user's token, which
        has CKA_SHARED.
        """
        is_certificate = self._class_and_key_type(session, handle).object_class == CERTIFICATE
        if is_certificate:
            self._apply_rate_limit(_WRITES_PER_SECOND, EmulatedCkr.FUNCTION_FAILED)
        elif handle in self._foreign_objects.get(self._slot_by_session.get(session, 0), ()):
            raise CallFailed(EmulatedCkr.ACTION_PROHIBITED)  # UNCONFIRMED: the return value
        elif self._softhsm.read(session, handle, CKA_SHARED) == SHARED:
            raise CallFailed(EmulatedCkr.ACTION_PROHIBITED)
        self._softhsm.call("C_DestroyObject", session, handle)
        if is_certificate:
            self._log_certificate("DestroyObject", handle)
        self._forms.pop(handle, None)
        self._generated_in.pop(handle, None)

    def _attributes(self, session: int, handle: int, address: int, count: int) -> int:
        """Emulate C_GetAttributeValue: add what only CloudHSM has, and hide what only SoftHSM has.

        SoftHSM answers first, and its answer is corrected in three ways. The check value of a key pair and the EC point
        of a private key (`ADDED`) are computed and filled in; if only those were missing, the call succeeds. Attributes
        that CloudHSM lacks are marked as unavailable. An Edwards key is shown with the key type EC.

        `fields` is the caller's CK_ATTRIBUTE array, with three words for each attribute: type, buffer address and
        length.
        """
        form = self._class_and_key_type(session, handle)
        if form.object_class == CERTIFICATE:
            self._apply_rate_limit(_READS_PER_SECOND, EmulatedCkr.DEVICE_ERROR)
        slot = self._slot_by_session.get(session, 0)
        # Searches try the remembered handles of the user's own token first, which is faster than SoftHSM.
        if handle not in self._foreign_objects.get(slot, ()):
            self._objects.remember(slot, handle)
        fields = words(address, 3 * count)
        requested = tuple(fields[::3])
        # Saved before the call, because SoftHSM overwrites the length of an attribute that it lacks.
        buffer_sizes = {position: fields[3 * position + 2] for position in _added_positions(form, requested)}
        return_value = self._read_attributes(session, handle, address, count)
        if buffer_sizes and (added := self._pairs.added_attributes(self._softhsm, session, handle, form)):
            for position, buffer_size in buffer_sizes.items():
                data = added[requested[position]]
                buffer = fields[3 * position + 1]
                if buffer and buffer_size < len(data):
                    fields[3 * position + 2] = UNAVAILABLE
                    return_value = EmulatedCkr.BUFFER_TOO_SMALL
                else:
                    ctypes.memmove(buffer, data, len(data) if buffer else 0)
                    fields[3 * position + 2] = len(data)
            if return_value == EmulatedCkr.ATTRIBUTE_TYPE_INVALID and UNAVAILABLE not in fields[2::3]:
                return_value = 0
        for position in _unsupported_positions(form, requested):
            fields[3 * position + 2] = UNAVAILABLE
            return_value = return_value or EmulatedCkr.ATTRIBUTE_TYPE_INVALID
        if form.key_type == templates.EDWARDS and Cka.KEY_TYPE in requested:
            _, buffer, length = fields[3 * requested.index(Cka.KEY_TYPE) :][:3]
            if buffer and length != UNAVAILABLE:
                words(buffer)[0] = templates.EC
        return return_value

    def _set_attributes(self, session: int, handle: int, address: int, count: int) -> None:
        """Emulate C_SetAttributeValue, which CloudHSM's library supports only for certificates."""
        if self._class_and_key_type(session, handle).object_class != CERTIFICATE:
            raise CallFailed(EmulatedCkr.FUNCTION_NOT_SUPPORTED)
        self._apply_rate_limit(_WRITES_PER_SECOND, EmulatedCkr.FUNCTION_FAILED)
        self._softhsm.call("C_SetAttributeValue", session, handle, address, count)
        attributes = ["Label"] if Cka.LABEL in template_at(address, count) else None  # the guide names no other
        self._log_certificate("SetAttributeValues", handle, attributes=attributes)

    def _begin_search(self, session: int, address: int, count: int) -> None:
        """Emulate C_FindObjectsInit. As on CloudHSM, it also finds the public keys and certificates of other users.

        With certificate storage off, it finds no certificates. UNCONFIRMED: that such a search succeeds.
        """
        template = template_at(address, count)
        if b"" in (template.get(Cka.LABEL), template.get(Cka.ID)):  # UNCONFIRMED: reported for a label, with SDK 2
            raise CallFailed(EmulatedCkr.TEMPLATE_INCONSISTENT)
        self._search_results[session] = self._find(session, template)
        if template.get(Cka.TOKEN) == NO:
            return
        slot = self._slot_by_session[session]
        object_class = ClassAndKeyType.from_template(template).object_class
        foreign = []
        if object_class in (None, PUBLIC):
            foreign += self._public_keys_of_others(
                session, {**template, Cka.CLASS: pack_ulongs(PUBLIC), Cka.TOKEN: YES}
            )
        if object_class in (None, CERTIFICATE) and self.hides_certificates:
            hidden = set(self._find(session, {**template, Cka.CLASS: pack_ulongs(CERTIFICATE), Cka.TOKEN: YES}))
            self._search_results[session] = [handle for handle in self._search_results[session] if handle not in hidden]
        elif object_class in (None, CERTIFICATE):
            for other_session in self._others(slot):
                foreign += self._find(other_session, {**template, Cka.CLASS: pack_ulongs(CERTIFICATE), Cka.TOKEN: YES})
        self._foreign_objects.setdefault(slot, set()).update(foreign)
        self._search_results[session] += foreign

    def _find(self, session: int, template: dict[int, bytes]) -> list[int]:
        """Return the handles of the matching objects in the token of the session's user.

        A template can name a check value. SoftHSM stores none for the halves of a key pair (the forms in `ADDED`), so
        theirs is computed.
        """

        def check_value_of(handle: int) -> bytes | None:
            form = self._class_and_key_type(session, handle)
            if form in ADDED:
                return self._pairs.added_attributes(self._softhsm, session, handle, form).get(Cka.CHECK_VALUE)
            return self._softhsm.read(session, handle, Cka.CHECK_VALUE)

        return self._objects.find(self._slot_by_session.get(session, -1), session, template, check_value_of)

    def _public_keys_of_others(self, session: int, template: dict[int, bytes]) -> list[int]:
        """Find the matching public keys of other users, without duplicates.

        A key is left out if the session's own token has an equal one. The handles work in any session, because SoftHSM
        encrypts the objects of all tokens of this HSM with the same key.
        """

        def by_value(search_session: int) -> dict[object, int]:
            handles = self._find(search_session, template)
            return {
                tuple(self._softhsm.read(search_session, handle, attribute) for attribute in _SAME_PUBLIC_KEY): handle
                for handle in handles
            }

        foreign_keys = {
            key: handle
            for other_session in self._others(self._slot_by_session[session])
            for key, handle in by_value(other_session).items()
        }
        own_keys = by_value(session) if foreign_keys else {}
        return [handle for key, handle in foreign_keys.items() if key not in own_keys]

    def _search(self, session: int, address: int, most: int, count: int) -> None:
        """Emulate C_FindObjects: write up to `most` handles to `address`, and their number to `count`."""
        page = self._search_results[session][:most]
        self._search_results[session] = self._search_results[session][most:]
        words(address, len(page))[:] = [*page]
        words(count)[0] = len(page)

    def _end_search(self, session: int) -> None:
        self._search_results.pop(session, None)

    def _generate(self, session: int, mechanism: int, address: int, count: int, made: int) -> None:
        """Emulate C_GenerateKey; the new handle is written to the address `made`."""
        form = ClassAndKeyType(SECRET, _generated_type(mechanism))
        template = self._complete_template(TemplateUse.GENERATE, form, template_at(address, count))
        self._softhsm.call("C_GenerateKey", session, mechanism, template, made)
        self._count_generated(session, template, made)

    def _generate_pair(
        self,
        session: int,
        mechanism: int,
        public_address: int,
        public_count: int,
        private_address: int,
        private_count: int,
        public_handle_address: int,
        private_handle_address: int,
    ) -> None:
        """Emulate C_GenerateKeyPair.

        CloudHSM generates Ed25519 keys with the mechanism for EC pairs, but SoftHSM has a mechanism and key type of its
        own for them.
        """
        key_type = _generated_type(mechanism)
        raw_mechanism = RawMechanism.from_address(mechanism)
        public_template = self._complete_template(
            TemplateUse.GENERATE, ClassAndKeyType(PUBLIC, key_type), template_at(public_address, public_count)
        )
        private_template = self._complete_template(
            TemplateUse.GENERATE, ClassAndKeyType(PRIVATE, key_type), template_at(private_address, private_count)
        )
        if public_template.get(Cka.EC_PARAMS) == templates.ED25519:
            raw_mechanism = RawMechanism(mechanisms.EDWARDS_PAIR)
            for template in (public_template, private_template):
                template.pop(Cka.KEY_TYPE, None)
        self._softhsm.call(
            "C_GenerateKeyPair",
            session,
            raw_mechanism,
            public_template,
            private_template,
            public_handle_address,
            private_handle_address,
        )
        self._count_generated(session, public_template, public_handle_address)
        self._count_generated(session, private_template, private_handle_address)

    def _count_generated(self, session: int, template: dict[int, bytes], handle_address: int) -> None:
        """Record a generated key with its session if it is a session key."""
        if template.get(Cka.TOKEN) != YES:
            self._generated_in[words(handle_address)[0]] = session

    def _wrap(self, session: int, mechanism: int, by: int, key: int, address: int, length: int) -> None:
        """Emulate C_WrapKey: wrap `key` with the key `by`, into the buffer at `address`."""
        self._check_available(session, by)
        self._check_no_quorum(session, MANAGEMENT, by, key)
        raw_mechanism = RawMechanism.from_address(mechanism)
        if not address:  # a call that only asks for the length must not use up the IV
            words(length)[0] = 8192
            return
        deliver(mechanisms.KeyWraps(self._softhsm, session).wrap(raw_mechanism, by, key), address, length)

    def _unwrap(
        self,
        session: int,
        mechanism: int,
        by: int,
        data: int,
        length: int,
        address: int,
        count: int,
        made: int,
    ) -> None:
        """Emulate C_UnwrapKey with the key `by`; the new handle is written to the address `made`."""
        self._check_available(session, by)
        self._check_no_quorum(session, MANAGEMENT, by)
        template = template_at(address, count)
        template = self._complete_template(TemplateUse.UNWRAP, ClassAndKeyType.from_template(template), template)
        mechanisms.KeyWraps(self._softhsm, session).unwrap(
            RawMechanism.from_address(mechanism), by, data_at(data, length), template, made
        )

    def _derive(self, session: int, mechanism: int, by: int, address: int, count: int, made: int) -> None:
        """Emulate C_DeriveKey with the base key `by`; the new handle is written to the address `made`."""
        if RawMechanism.from_address(mechanism).number != mechanisms.ECDH:
            raise CallFailed(EmulatedCkr.MECHANISM_INVALID)
        if not self._cluster.settings.ecdh_without_kdf:
            raise CallFailed(EmulatedCkr.MECHANISM_PARAM_INVALID)  # UNCONFIRMED: the return value
        self._check_available(session, by)
        template = template_at(address, count)
        if Cka.VALUE_LEN not in template:
            raise CallFailed(EmulatedCkr.ATTRIBUTE_VALUE_INVALID)
        template = self._complete_template(
            TemplateUse.DERIVE, ClassAndKeyType(SECRET, ClassAndKeyType.from_template(template).key_type), template
        )
        self._softhsm.call("C_DeriveKey", session, mechanism, by, template, made)

    def _begin(self, use: str, session: int, mechanism: int, key: int) -> None:
        """Emulate C_EncryptInit, C_DecryptInit, C_SignInit or C_VerifyInit; `use` is the verb in that name.

        As on CloudHSM, FIPS mode refuses ECDSA signatures with SHA-1, and the library chooses the IV of a GCM
        encryption. For OAEP, SoftHSM begins only a raw RSA operation, and `_oaep` does the padding.
        """
        raw_mechanism = RawMechanism.from_address(mechanism)
        native = mechanisms.to_softhsm_mechanism(raw_mechanism, signs=use in ("Sign", "Verify"))
        self._check_available(session, key)
        self._check_no_quorum(session, USAGE, key)
        if self._fips and (use, raw_mechanism.number) == ("Sign", mechanisms.ECDSA_SHA1):
            raise CallFailed(EmulatedCkr.FUNCTION_FAILED)
        if (use, raw_mechanism.number) == ("Encrypt", mechanisms.GCM):
            mechanisms.generate_iv(raw_mechanism)
        oaep_hash = mechanisms.oaep_hash(raw_mechanism) if raw_mechanism.number == mechanisms.OAEP else ""
        self._softhsm.call(f"C_{use}Init", session, native, key)
        self._operations[session, use] = _Operation(raw_mechanism.number, key, oaep_hash)

    def _run(self, use: str, session: int, data: int, size: int, address: int, length: int) -> None:
        """Run C_Encrypt, C_Decrypt, C_Sign or C_Verify. SoftHSM is always called, which ends its operation.

        CloudHSM's own refusals therefore come after that call. They are skipped if `address` is null, because the
        caller then only asks for the length of the output.

        Args:
            data: The address of the input, which has `size` bytes.
            address: The address of the output buffer or, for C_Verify, of the signature.
            length: The address of the output's length or, for C_Verify, the length of the signature.
        """
        operation = self._operations[session, use]
        if operation.oaep_hash and address:
            deliver(self._oaep(use, session, operation, data_at(data, size)), address, length)
            return
        try:
            self._softhsm.call(f"C_{use}", session, data, size, address, length)
        finally:
            if address:
                operation.length = size
                self._check_result(use, operation)
        if address and (use, operation.mechanism) == ("Sign", mechanisms.ECDSA) and self._cluster.checks_hashes:
            curve = CURVES[self._softhsm.read(session, operation.key, Cka.EC_PARAMS) or b""]
            if why_too_weak(size, curve.bits):
                raise CallFailed(EmulatedCkr.FUNCTION_FAILED)

    def _oaep(self, use: str, session: int, operation: _Operation, data: bytes) -> bytes:
        """Encrypt or decrypt with OAEP, for which SoftHSM has begun a raw RSA operation.

        To encrypt, that operation is ended with a dummy input, and the result is computed outside SoftHSM.
        """
        if use == "Decrypt":
            block = self._softhsm.output("C_Decrypt", session, data, len(data))
            return mechanisms.oaep_decode(block, operation.oaep_hash)
        self._softhsm.output("C_Encrypt", session, YES, 1)
        return mechanisms.KeyWraps(self._softhsm, session).oaep_encrypt(operation.key, operation.oaep_hash, data)

    def _update(self, use: str, session: int, data: int, size: int) -> None:
        self._softhsm.call(f"C_{use}Update", session, data, size)
        self._operations[session, use].length += size

    def _finish(self, use: str, session: int, address: int, length: int) -> None:
        self._softhsm.call(f"C_{use}Final", session, address, length)
        if address:
            self._check_result(use, self._operations[session, use])

    def _check_result(self, use: str, operation: _Operation) -> None:
        """Fail an operation that CloudHSM refuses: too much input, or PKCS#1 v1.5 decryption in FIPS mode."""
        if operation.length > mechanisms.LONGEST_INPUT.get(operation.mechanism, operation.length):
            raise CallFailed(EmulatedCkr.DATA_LEN_RANGE)  # UNCONFIRMED: the return value
        if self._fips and (use, operation.mechanism) == ("Decrypt", mechanisms.RSA_PKCS):
            raise CallFailed(EmulatedCkr.ENCRYPTED_DATA_INVALID)

    def _complete_template(
        self, call: TemplateUse, form: ClassAndKeyType, template: dict[int, bytes]
    ) -> dict[int, bytes]:
        """Check the template of a new key, and return it with CloudHSM's defaults.

        The key availability check refuses a new token key, but no session key, in a cluster with one HSM.
        """
        complete = templates.key_template(call, form, template, fips=self._fips)
        if template.get(Cka.TOKEN, NO) != NO and self._lacks_second_hsm():
            raise CallFailed(EmulatedCkr.FUNCTION_FAILED)
        return complete

    def _check_available(self, session: int, key: int) -> None:
        """Emulate the key availability check, which refuses token keys in a cluster with one HSM.

        Session keys are exempt, and so is KMS, which has its own client.
        """
        if not self._lacks_second_hsm() or self._softhsm.read(session, key, Cka.TOKEN) != YES:
            return
        kms = self._record.tokens.get("kmsuser")
        if kms is None or kms.slot != self._slot_by_session[session]:
            raise CallFailed(EmulatedCkr.FUNCTION_FAILED)

    def _check_no_quorum(self, session: int, service: str, *keys: int) -> None:
        """Refuse keys with a quorum, because PKCS#11 cannot pass approvals. UNCONFIRMED: the return value.

        Args:
            service: Which of a key's two quorum values applies: USAGE or MANAGEMENT.
        """
        for key in keys:
            if key not in self._quorums:
                self._quorums[key] = KeyQuorum.from_attribute(self._softhsm.read(session, key, CKA_QUORUM))
            if self._quorums[key].needed(service):
                raise CallFailed(EmulatedCkr.FUNCTION_FAILED)

    def _lacks_second_hsm(self) -> bool:
        """Return whether the client has the key availability check on, and the cluster has only one HSM."""
        return self._cluster.settings.availability_check and self._cluster.hsms < 2

    def _check_certificate(self, session: int, template: dict[int, bytes]) -> None:
        """Refuse a new certificate unless CloudHSM would store it.

        Certificate storage must be enabled in the client's settings, and hsm1.medium has none. The certificates of all
        users count towards the limit.
        """
        if not self._cluster.settings.certificate_storage or self._record.place.hsm_type == "hsm1.medium":
            raise CallFailed(EmulatedCkr.FUNCTION_FAILED)
        templates.check_certificate(template)
        sessions = (session, *self._others(self._slot_by_session[session]))
        if (
            sum(
                len(self._softhsm.find(user_session, {Cka.CLASS: pack_ulongs(CERTIFICATE)}))
                for user_session in sessions
            )
            >= _MAX_CERTIFICATES
        ):
            self._log_certificate("CreateObject", None, "MaxObjectsReached")
            raise CallFailed(EmulatedCkr.FUNCTION_FAILED)
        self._apply_rate_limit(_WRITES_PER_SECOND, EmulatedCkr.FUNCTION_FAILED)

    def _log_certificate(
        self, operation: str, handle: int | None, response: str = "OK", attributes: list[str] | None = None
    ) -> None:
        """Report an operation with the fields of its log event (user guide, certificate storage audit logs)."""
        self.changed_certificate = True
        fields = {"object_handle": handle, "op_code": operation, "response": response, "attributes": attributes}
        self._send_event({"event": "certificate", "fields": fields})

    def _apply_rate_limit(self, rate: int, refusal: EmulatedCkr) -> None:
        """Count an operation on certificates. Above the rate, wait; with retries off, fail with `refusal`.

        `_recent` has the times of the last second's operations, in one queue for reads and one for writes.

        Args:
            rate: `_READS_PER_SECOND` or `_WRITES_PER_SECOND`. It also selects the queue, so the two must differ.
        """
        recent = self._recent[rate]
        now = time.monotonic()
        while recent and recent[0] <= now - 1:
            recent.popleft()
        if len(recent) >= rate * self._cluster.hsms:
            if not self._cluster.settings.retries:
                raise CallFailed(refusal)
            time.sleep(recent.popleft() + 1 - now)
        recent.append(time.monotonic())

    def _class_and_key_type(self, session: int, handle: int) -> ClassAndKeyType:
        """Return an object's form, and cache it unless the class could not be read.

        A value that the object lacks, such as the key type of a certificate, stays UNAVAILABLE.
        """
        if (form := self._forms.get(handle)) is None:
            values = (ctypes.c_ulong * 2)(UNAVAILABLE, UNAVAILABLE)
            size = len(pack_ulongs(0))
            address = ctypes.addressof(values)
            fields = (ctypes.c_ulong * 6)(Cka.CLASS, address, size, Cka.KEY_TYPE, address + size, size)
            self._read_attributes(session, handle, ctypes.addressof(fields), 2)
            form = ClassAndKeyType(*values)
            if form.object_class != UNAVAILABLE:
                self._forms[handle] = form
        return form


@lru_cache(maxsize=256)
def _unsupported_positions(form: ClassAndKeyType, requested: tuple[int, ...]) -> list[int]:
    """Return the positions of the requested attributes that such an object lacks on CloudHSM."""
    return [
        position
        for position, attribute in enumerate(requested)
        if not templates.has_attribute(TemplateUse.READ, form, attribute)
    ]


@lru_cache(maxsize=256)
def _added_positions(form: ClassAndKeyType, requested: tuple[int, ...]) -> list[int]:
    """Return the positions of the requested attributes that only CloudHSM has."""
    return [position for position, attribute in enumerate(requested) if attribute in ADDED.get(form, ())]


def _generated_type(mechanism: int) -> int:
    key_type = _KEY_TYPE_BY_MECHANISM.get(RawMechanism.from_address(mechanism).number)
    if key_type is None:
        raise CallFailed(EmulatedCkr.MECHANISM_INVALID)
    return key_type


def _mechanism_list(_slot: int, address: int, count: int) -> None:
    capacity = words(count)[0]
    words(count)[0] = len(mechanisms.LISTED)
    if address and capacity < len(mechanisms.LISTED):
        raise CallFailed(EmulatedCkr.BUFFER_TOO_SMALL)
    if address:
        words(address, len(mechanisms.LISTED))[:] = list(mechanisms.LISTED)


def _mechanism_info(_slot: int, number: int, info: int) -> None:
    if number not in mechanisms.LISTED:
        raise CallFailed(EmulatedCkr.MECHANISM_INVALID)
    words(info, 3)[:] = [*mechanisms.LISTED[number]]
