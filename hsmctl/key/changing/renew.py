"""Runs `key cert import --replace`, which puts a renewed certificate in the place of a key's stored one.

The old certificate is saved, the new one is stored, and only then is the old one deleted. So the key has a certificate
at every moment, and what the token holds tells a repeated command what is left to do.
"""

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, DeviceError, NotFound, Partial, Unreachable, reason
from hsmctl.base.pem import PemBlock
from hsmctl.base.private_files import private_folder, write_private
from hsmctl.base.settings import Settings
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.cluster.guards import Guards
from hsmctl.connection import Service
from hsmctl.key.changing.foreign_certificates import ForeignCertificates
from hsmctl.key.creating.importing import KeyImportExport
from hsmctl.key.finding.chain_warnings import leftover_issuer_notes, renewed_issuer_warnings
from hsmctl.key.finding.namesake_steps import advise_on_import
from hsmctl.key.finding.stored_chains import StoredChains
from hsmctl.key.io.certificates import certified_key, validity_warnings
from hsmctl.key.io.chains import readable_certificates
from hsmctl.key.io.continuity import Break, BreakKind, Continuity
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.io.namesakes import new_namesakes
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.key.rules.renewal import RENAME_RECORD, Replacement, choose_replacement
from hsmctl.key.using.certificates import KeyCertificates
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_data import Imported
from hsmctl.token.rules.key_name import KeyName, NoSuchKey
from hsmctl.token.rules.key_record import deletion_record
from hsmctl.token.rules.replica import Replica

SAVED_FOLDER = "replaced-certificates"


@dataclass(frozen=True, slots=True, kw_only=True)
class Renewal:
    """A renewal that has passed its checks."""

    replica: Replica
    key: Key
    certificate: Imported
    """The new certificate, with the issuers that its file has."""
    replacement: Replacement
    objects: tuple[Key, ...]
    """The parts of the key, and all certificates of the token."""

    @property
    def has_several(self) -> bool:
        """Whether the key keeps other certificates beside the new one."""
        replacement = self.replacement
        own = [key for key in self.objects if key.der and certified_key(key.der) == self.certificate.public_key]
        return any(
            key.identity != replacement.identity and key not in (replacement.old, *replacement.strays) for key in own
        )

    @property
    def old_chain(self) -> list[Key]:
        """The certificate to replace, followed by its stored issuers; empty if it is replaced already."""
        old = self.replacement.old
        return [old, *StoredChains(self.objects).issuers([old])] if old else []


class Renewed(NamedTuple):
    """The result of a renewal."""

    chain: tuple[Key, ...]
    """The new certificate, followed by its issuers."""
    warnings: list[str]
    notes: list[str]


class CertificateRenewal(Service):
    """Renews stored certificates. `seconds` is the time limit for each login and the work after it."""

    def prepare(
        self,
        replicas: Sequence[Replica],
        name: KeyName,
        label: bytes | None,
        in_file: Sequence[Imported],
        seconds: float,
    ) -> Renewal:
        """Find the key, its certificate in the file, and the stored one to replace.

        Raises Conflict if one of them is missing, or the key has several certificates and none is named.

        Args:
            name: Names the key, or the certificate to replace.
            label: The label of the certificate to replace, if the operator gave one.
        """
        renames = list(self.journal.summary().records_of(RENAME_RECORD))

        def read(replica: Replica, token: Token) -> Renewal:
            search = KeySearch.for_token(token)
            key, named = _find_key(search, name, replica)
            certificate = self.use(KeyCertificates).own_certificate(token, key, in_file)
            stored = search.find_certificates()
            if search.why_no_certificates:
                raise NotFound("found no certificate to replace", *search.why_no_certificates)
            own = [other for other in stored if certified_key(other.der) == certificate.public_key]
            if label is not None:
                named = [other for other in named or own if other.identity.label == label]
            replacement = choose_replacement(key, own, named, bytes(certificate.template["value"]), renames)
            search.find_related([key, *StoredChains(stored).issuers(own)])
            with_issuers = KeyFormats().with_issuers(certificate, in_file, self.clock.now())
            return Renewal(
                replica=replica, key=key, certificate=with_issuers, replacement=replacement, objects=search.keys
            )

        return self.connection.token_opener.read(replicas, seconds, read)

    def check(
        self, renewal: Renewal, name: KeyName, file: str, *, chain: bool, seconds: float
    ) -> tuple[list[Break], list[str]]:
        """Refuse a renewal that would stop applications, or that a hold forbids; return its breaks, and other warnings.

        A saved certificate need not be valid any more, and its breaks need no override, or there would be no way back.
        """
        old = renewal.replacement.old
        if old is None:
            return [], []
        is_way_back = is_saved_certificate(self.connection.settings, file)
        for why in validity_warnings(replace(renewal.certificate, certificates=()), self.clock.now()):
            if not is_way_back:
                raise _refusal(old, why, "give a certificate that is valid now")
        breaks = self._breaks(renewal, old, chain=chain, is_way_back=is_way_back)
        if cluster_id := renewal.replica.known_cluster_id:
            self.use(Guards).check_hold(cluster_id).check()
        return breaks, self.use(ForeignCertificates).check_owner(renewal.replica, renewal.objects, old, name, seconds)

    def _breaks(self, renewal: Renewal, old: Key, *, chain: bool, is_way_back: bool) -> list[Break]:
        """Compare the token before and after. Raises Conflict if Java would be left without the new issuer."""
        in_file = [bytes(member.template["value"]) for member in renewal.certificate.certificates]
        stored = [key for key in renewal.objects if key.is_certificate]
        added = in_file if chain else in_file[:1]
        after = [*added, *(key.der for key in stored if key != old)]
        if renewal.old_chain[1:] and in_file[1:] and in_file[1] not in after:
            issuer = renewal.certificate.certificates[1].says
            repeat = Command("key cert import", cluster=SAME_CLUSTER, options={"--chain": True}, repeats=True)
            raise _refusal(old, f"Java and jarsigner need the new issuer {issuer}, which is not stored", repeat)
        pair = readable_certificates([old.der, in_file[0]])
        if len(pair) < 2:
            return []
        old_certificate, new_certificate = pair
        continuity = Continuity.of_der((key.der for key in stored), after, self.clock.now())
        if not is_way_back and (issuer := continuity.missing_only_issuer(old_certificate, new_certificate)):
            why = f"Java and jarsigner need its new issuer {issuer}, which is neither stored nor in the file"
            raise _refusal(old, why, "add the issuer's certificate to the file, and give --chain")
        breaks = continuity.replacement_breaks(old_certificate, new_certificate)
        if is_way_back:
            return [fault._replace(needs_override=False) for fault in breaks if fault.kind is not BreakKind.END]
        return list(breaks)

    def save(self, old_chain: Sequence[Key]) -> Path:
        """Write a certificate and its issuers to a file in the state folder; raise Unreachable if that fails."""
        path = self._saved_folder / f"{hashlib.sha256(old_chain[0].der).hexdigest()[:16]}.pem"
        try:
            private_folder(self._saved_folder)
            write_private(path, b"".join(PemBlock("CERTIFICATE", key.der).pem for key in old_chain))
        except OSError as error:
            what = f"cannot save the old certificate as {path}"
            raise Unreachable(what, reason(error), "make that folder writable, with free space") from error
        return path

    def rehearse(self, renewal: Renewal, *, chain: bool) -> tuple[list[Imported], list[str]]:
        """Make the checks of `run`. Return what it would store, and warnings of CAs that Java could confuse."""
        certificate, _ = self._checked_import(renewal, chain=chain)
        old = renewal.replacement.old
        before = [key.der for key in renewal.objects if key.is_certificate]
        own, *issuers = certificate.certificates
        added = [issuer for issuer in issuers if issuer.template["value"] not in before]
        if old is None:
            return added, []
        ders = [bytes(part.template["value"]) for part in (own, *added)]
        after = readable_certificates([*ders, *(der for der in before if der != old.der)])
        pair = readable_certificates([ders[0], old.der])
        namesakes = new_namesakes(pair[0], after, pair[1], readable_certificates(before)) if pair[1:] else []
        return [own, *added], [found.says for found in namesakes]

    def _checked_import(self, renewal: Renewal, *, chain: bool) -> tuple[Imported, ImportOptions]:
        certificate = renewal.certificate
        if not chain:
            certificate = replace(certificate, certificates=certificate.certificates[:1])
        _, key_id, label = renewal.replacement.identity
        wanted = ImportOptions(label=label, key_id=key_id, allow_duplicate=True)
        self.use(KeyImportExport).check_certificates([renewal.replica], certificate, wanted)
        return certificate, wanted

    def run(self, renewal: Renewal, *, chain: bool, seconds: float, allow_break: str = "") -> Renewed:
        """Store the new certificate and delete the old one.

        Raises Partial if the key is left with both.
        """
        replacement = renewal.replacement
        certificate, wanted = self._checked_import(renewal, chain=chain)
        with self.connection.token_opener.open_first([renewal.replica], seconds) as (replica, token):
            stored = self.use(KeyImportExport).store_chain(replica, token, certificate, wanted, allow_break)
            if replacement.old is not None:
                try:
                    for surplus in (*replacement.strays, replacement.old):
                        self._delete(replica, token, surplus)
                except (Conflict, Denied, DeviceError, Unreachable) as error:
                    what = "the new certificate is stored, but the old one may still be there"
                    raise Partial(what, str(error), "run the same command again") from error
            self.use(CertificateNotes).note_stored(replica, token, deleted=replacement.old)
            return self._result(renewal, stored, KeySearch.for_token(token))

    def _result(self, renewal: Renewal, stored: tuple[Key, ...], search: KeySearch) -> Renewed:
        now = self.clock.now()
        old = renewal.replacement.old
        objects = [key for key in dict.fromkeys((*renewal.objects, *stored)) if key not in renewal.replacement.strays]
        remaining = [key for key in objects if key != old]
        warnings = list(renewed_issuer_warnings(stored, remaining, now))
        if old is None:
            return Renewed(stored, warnings, [])
        advice = advise_on_import(stored[0], remaining, search.has_key_for, now, replaced=old, before=renewal.objects)
        return Renewed(stored, [*advice.warnings, *warnings], list(leftover_issuer_notes(old, objects, advice.surplus)))

    def _delete(self, replica: Replica, token: Token, certificate: Key) -> None:
        """Delete a certificate unless a colleague has done so, and read that back."""
        if KeySearch.for_token(token).find_again([certificate]):
            token.objects.destroy(certificate)
            if KeySearch.for_token(token).find_again([certificate]):
                why = "the token accepted its deletion, but still lists it"
                raise Conflict(f"{certificate.title} was not deleted", why)
            self.journal.append("key-deleted", deletion_record(certificate, replica))

    @property
    def _saved_folder(self) -> Path:
        return self.connection.settings.state_folder / SAVED_FOLDER


def is_saved_certificate(settings: Settings, file: str) -> bool:
    """Return whether a renewal has saved this file as the way back."""
    return Path(file).resolve().parent == (settings.state_folder / SAVED_FOLDER).resolve()


def _refusal(old: Key, why: str, hint: str) -> Conflict:
    return Conflict(f"cannot replace the certificate {old.title}", why, hint)


def _find_key(search: KeySearch, name: KeyName, replica: Replica) -> tuple[Key, list[Key] | None]:
    """Return the key that a name means, and if it is only the name of certificates, those too."""
    try:
        return search.find_part(name, (ObjectClass.PRIVATE, ObjectClass.PUBLIC), replica.name), None
    except NoSuchKey as error:
        named = [key for key in search.keys if key.is_certificate and name.fits(key)]
        keys = {search.find_whole(certificate).key for certificate in named}
        if len(keys) == 1 and not (key := keys.pop()).is_certificate:
            return key, named
        if named:
            error.hint = "a certificate without a key, such as an issuer's, is stored with --label NEW and no --replace"
        raise
