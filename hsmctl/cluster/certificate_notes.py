"""Stores the certificates that a command has read, so that `status` can check them without a login.

Every service that comes across a trust anchor, a client certificate, a certificate in the cluster's storage or one of
an integration passes it to `CertificateNotes`. A *reading* is the list of the certificates of one kind on one host (or
of the cluster, if the host is empty). It is saved as an `Observation` in the cluster's history if it differs from the
stored one, or refreshes one that is 12 hours old (`adds_to`). A history that cannot be read or written never ends the
command.

A certificate's `part` says whose it is: an SDK component, a crypto user or a product. A command often sees only some
parts. `merged_certificates(earlier, current, parts)` therefore adds the current certificates to the earlier ones, and
drops earlier ones only for `parts`, those that were read completely.
"""

import logging
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, Denied, DeviceError, Unreachable
from hsmctl.connection import Service
from hsmctl.host.rules.probe import LOCAL
from hsmctl.state.remember import remember
from hsmctl.state.rules.certificate_readings import certificate_readings, reading_observation
from hsmctl.state.rules.certificates import CertificateKind, CertificateReading, SeenCertificate, merged_certificates
from hsmctl.state.rules.observation import Memory, Observation
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.key import Key, ObjectClass

if TYPE_CHECKING:
    from hsmctl.host.rules.client_check import ClientState
    from hsmctl.host.rules.mtls import Anchor
    from hsmctl.token.io.agent_tokens import Token
    from hsmctl.token.rules.replica import Replica

_logger = logging.getLogger(__name__)
type _ReadingUpdate = Callable[[CertificateReading | None], CertificateReading | None]
"""A function that makes a new reading from the stored one of the same kind and host; None if nothing was read."""


class CertificateNotes(Service):
    """Keeps the list of a cluster's certificates up to date."""

    def note_anchors(self, cluster_id: str, anchors: Sequence[Anchor]) -> None:
        """Store the complete list of a cluster's mTLS trust anchors."""
        self._update_reading(cluster_id, CertificateKind.ANCHOR, "", lambda _: self._anchor_reading(anchors))

    def note_client(self, cluster_id: str, state: ClientState) -> tuple[SeenCertificate, ...]:
        """Read, store and return the certificate that each SDK component of a host presents to a cluster.

        A component whose configuration or certificate cannot be read keeps the certificate that was stored for it, and
        the reading is marked as incomplete.
        """
        paths = {}
        for component in state.components:
            if component.configuration:
                entry = component.configuration.entry_for(cluster_id)
                paths[component.name] = entry.client_certificate if entry else ""
        pems = {path: self.read_file(state.host, path) for path in set(paths.values()) - {""}}
        current_certificates = _parse((pems[path], path, component) for component, path in paths.items() if path)
        read_components = {certificate.part for certificate in current_certificates}
        read_components.update(component for component, path in paths.items() if not path or path in state.missing)
        unread_components = {component.name for component in state.components} - read_components

        def change(earlier: CertificateReading | None) -> CertificateReading:
            known_components = {certificate.part for certificate in earlier.certificates} if earlier else set()
            certificates = merged_certificates(earlier, current_certificates, known_components - unread_components)
            return self._reading(CertificateKind.CLIENT, state.host, certificates, is_complete=not unread_components)

        self._update_reading(cluster_id, CertificateKind.CLIENT, state.host, change)
        return current_certificates

    def note_cli_certificate(self, cluster_id: str, host: str, path: str, pem: str) -> None:
        """Note the certificate that cloudhsm-cli presents on a host."""
        self._update_reading(
            cluster_id, CertificateKind.CLIENT, host, lambda earlier: self._cli_reading(earlier, host, path, pem)
        )

    def forget_client(self, cluster_id: str, host: str) -> None:
        """Note that a host no longer connects to a cluster."""
        self._update_reading(
            cluster_id, CertificateKind.CLIENT, host, lambda _: self._reading(CertificateKind.CLIENT, host, ())
        )

    def observations_from_host_report(
        self, memory: Memory, anchors: Sequence[Anchor] | None, host: str, cli_file: tuple[str, str] | None
    ) -> list[Observation]:
        """Return the observations for the certificates in a client host's report that tell something new.

        Nothing is stored here: the caller stores them together with its own observation.

        Args:
            anchors: The cluster's trust anchors; None if they were not read.
            cli_file: The path and the PEM text of cloudhsm-cli's certificate; None if there is none to store.
        """
        stored_readings = certificate_readings(memory.observations)
        readings = []
        if anchors is not None:
            readings.append(self._anchor_reading(anchors))
        if cli_file:
            readings.append(self._cli_reading(stored_readings.get((CertificateKind.CLIENT, host)), host, *cli_file))
        return [
            _observation(reading)
            for reading in readings
            if reading.adds_to(stored_readings.get((reading.kind, reading.host)))
        ]

    def note_stored(
        self,
        replica: Replica,
        token: Token,
        listed: Sequence[Key] | None = None,
        *,
        is_whole: bool = True,
        deleted: Key | None = None,
    ) -> set[str]:
        """Store the list of certificates in a cluster's certificate storage; return the SHA-256 of the dismissed ones.

        The listing is made as one crypto user. If it is complete, it replaces that user's stored certificates;
        otherwise it only adds to them. Those of other users are kept, except for a certificate that this user had and
        no longer has.

        Args:
            listed: The token's objects, if the caller has listed them already.
            is_whole: False if some objects may be missing from the listing.
            deleted: A certificate that the caller has just deleted, which may be stored under another crypto user too.
        """
        if not replica.known_cluster_id:
            return set()
        user = self.connection.logins.get(replica).user.lower()

        def change(earlier: CertificateReading | None) -> CertificateReading | None:
            """Merge the listing into the earlier reading, and drop deleted certificates for all users.

            A certificate counts as deleted if this user had it before or it is `deleted`, and this user does not have
            it after the merge. It is then dropped by its SHA-256, also where it is stored under another user.
            """
            # Class 1 is CKO_CERTIFICATE.
            keys = token.objects.find({"class": 1}) if listed is None else listed
            earlier_certificates = earlier.certificates if earlier else ()
            current_certificates = _stored_certificates(token, keys, user, earlier_certificates)
            # A library without certificate storage lists no certificate, whatever the cluster has.
            if not (current_certificates or token.stores_certificates or deleted):
                return None
            merged = merged_certificates(earlier, current_certificates, {user} if is_whole else ())
            # All crypto users see the same certificates, so a deleted one is gone for all.
            removed_digests = {old.sha256 for old in earlier_certificates if old.part == user}
            if deleted and deleted.material:
                removed_digests.add(deleted.material.digest.hex())
            removed_digests -= {remaining.sha256 for remaining in merged if remaining.part == user}
            return self._reading(
                CertificateKind.STORED, "", [kept for kept in merged if kept.sha256 not in removed_digests]
            )

        try:
            reading = self._update_reading(replica.known_cluster_id, CertificateKind.STORED, "", change)
        except (Conflict, DeviceError, Unreachable) as error:
            _logger.warning("status may not know the stored certificates: %s", error)
            return set()
        return {stored.sha256 for stored in reading.certificates if stored.is_dismissed} if reading else set()

    def stored(self, cluster_id: str) -> tuple[SeenCertificate, ...]:
        """Return the certificates in a cluster's storage as they were last noted; none if that cannot be read."""
        try:
            observations = self.connection.history.memory(cluster_id).observations
        except (Conflict, Unreachable) as error:
            _logger.info("the known certificates were not read: %s", error)
            return ()
        reading = certificate_readings(observations).get((CertificateKind.STORED, ""))
        return reading.certificates if reading else ()

    def note_integrations(self, cluster_id: str, host: str, pems: Iterable[tuple[str, str, str]]) -> None:
        """Note the certificates of all integrations on a host that use a cluster, each as PEM, name and product."""
        reading = self._reading(CertificateKind.INTEGRATION, host, _parse(pems))
        self._update_reading(cluster_id, CertificateKind.INTEGRATION, host, lambda _: reading)

    def _anchor_reading(self, anchors: Sequence[Anchor]) -> CertificateReading:
        certificates = _parse((anchor.certificate, anchor.reference, "") for anchor in anchors)
        return self._reading(CertificateKind.ANCHOR, "", certificates, is_complete=len(certificates) == len(anchors))

    def _cli_reading(self, earlier: CertificateReading | None, host: str, path: str, pem: str) -> CertificateReading:
        """Return the host's reading, updated with the current content of cloudhsm-cli's certificate file.

        One file says nothing about the remaining components, so the reading is complete only if the earlier one was.
        """
        earlier_certificates = earlier.certificates if earlier else ()
        components = {"cli", *(old.part for old in earlier_certificates if old.name == path)}
        current_certificates = _parse((pem, path, component) for component in components)
        certificates = merged_certificates(earlier, current_certificates, components if current_certificates else ())
        is_complete = earlier is not None and earlier.is_complete
        return self._reading(CertificateKind.CLIENT, host, certificates, is_complete=is_complete)

    def _reading(
        self, kind: CertificateKind, host: str, certificates: Sequence[SeenCertificate], *, is_complete: bool = True
    ) -> CertificateReading:
        return CertificateReading(
            kind=kind, host=host, at=self.clock.now(), certificates=tuple(certificates), is_complete=is_complete
        )

    def read_file(self, host: str, path: str) -> str:
        """Return the text of a client's certificate file; empty if it cannot be read."""
        try:
            return self.connection.clients.read(host, path)
        except (Conflict, Denied, Unreachable) as error:
            _logger.info("a client certificate was not read: %s", error)
            return ""

    def _update_reading(
        self, cluster_id: str, kind: CertificateKind, host: str, change: _ReadingUpdate
    ) -> CertificateReading | None:
        """Apply `change` to the stored reading of this kind and host, store the result if it is new, and return it."""
        history = self.connection.history
        try:
            memory = history.memory(cluster_id)
        except (Conflict, Unreachable) as error:
            _logger.info("certificates were not noted: %s", error)
            return None
        earlier = certificate_readings(memory.observations).get((kind, host))
        reading = change(earlier)
        if reading and reading.adds_to(earlier):
            remember(history, cluster_id, memory, [_observation(reading)])
        return reading


def _observation(reading: CertificateReading) -> Observation:
    """Convert a reading to an observation that can be stored.

    That of the host `local` is not shared with a team, because the name means a different host on every machine.
    """
    return reading_observation(reading, is_private=reading.host == LOCAL)


def _parse(pems: Iterable[tuple[str, str, str]]) -> tuple[SeenCertificate, ...]:
    """Parse certificates, each given as (PEM text, name, part), and leave out the unreadable ones."""
    certificates = []
    for pem, name, part in pems:
        from hsmctl.cluster.io.seen_certificates import summarize_pem_chain  # loads cryptography, often not needed

        if certificate := summarize_pem_chain(pem, name, part):
            certificates.append(certificate)
    return tuple(certificates)


def _stored_certificates(
    token: Token, keys: Iterable[Key], user: str, earlier_certificates: Iterable[SeenCertificate]
) -> list[SeenCertificate]:
    """Return the certificates among a token's objects, each with `user` as its `part`.

    Only new ones are read, because an HSM allows ten reads a second. A known one is recognized by `material.digest`,
    the SHA-256 that the listing gives for the object. A summary that an earlier release has stored is made again.
    """
    known_by_digest = {certificate.sha256: certificate for certificate in earlier_certificates}
    certificates = []
    for key in keys:
        if key.identity.object_class is not ObjectClass.CERTIFICATE:
            continue
        certificate = known_by_digest.get(key.material.digest.hex()) if key.material else None
        if certificate is None or certificate.is_self_signed is None:
            from hsmctl.cluster.io.seen_certificates import summarize_der_certificate  # loads cryptography

            certificate = summarize_der_certificate(token.objects.values(key).get("value", b""), "")
        if certificate:
            if certificate.has_key is None and (certificate.is_authority or not key.identity.key_id):
                certificate = replace(certificate, has_key=KeySearch.for_token(token).has_key_for(key))
            name = str(key.identity)
            certificates.append(replace(certificate, name=name, part=user, key_id=key.identity.key_id.hex()))
    return certificates
