"""Notes the certificates that a command has read, so that `status` can judge them without a login.

A history that cannot be read or written never ends the command.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, Denied, DeviceError, Unreachable
from hsmctl.connection import Service
from hsmctl.host.rules.probe import LOCAL
from hsmctl.state.remember import remember
from hsmctl.state.rules.certificates import (
    CertificateKind,
    CertificateReading,
    SeenCertificate,
    certificate_readings,
    merged_certificates,
)
from hsmctl.state.rules.observation import Memory, Observation
from hsmctl.token.rules.key import Key, ObjectClass

if TYPE_CHECKING:
    from hsmctl.host.rules.client_check import ClientState
    from hsmctl.host.rules.mtls import Anchor
    from hsmctl.token.io.agent_tokens import Token
    from hsmctl.token.rules.replica import Replica

_logger = logging.getLogger(__name__)
_Change = Callable[[CertificateReading | None], CertificateReading]
"""Makes a new reading from the stored one of the same kind and host."""


class CertificateNotes(Service):
    """Keeps the list of a cluster's certificates up to date."""

    def note_anchors(self, cluster_id: str, anchors: Sequence[Anchor]) -> None:
        """Note all trust anchors of a cluster."""
        self._note(cluster_id, CertificateKind.ANCHOR, "", lambda _: self._anchor_reading(anchors))

    def note_client(self, cluster_id: str, state: ClientState) -> tuple[SeenCertificate, ...]:
        """Read and note the certificate that each component of a host presents to a cluster, and return them."""
        paths = {}
        for component in state.components:
            if component.configuration:
                entry = component.configuration.of(cluster_id)
                paths[component.name] = entry.client_certificate if entry else ""
        pems = {path: self.read_file(state.host, path) for path in set(paths.values()) - {""}}
        seen = _parse((pems[path], path, component) for component, path in paths.items() if path)
        read_components = {certificate.part for certificate in seen}
        read_components.update(component for component, path in paths.items() if not path or path in state.missing)
        unread_components = {component.name for component in state.components} - read_components

        def change(earlier: CertificateReading | None) -> CertificateReading:
            known_components = {certificate.part for certificate in earlier.certificates} if earlier else set()
            certificates = merged_certificates(earlier, seen, known_components - unread_components)
            return self._reading(CertificateKind.CLIENT, state.host, certificates, is_complete=not unread_components)

        self._note(cluster_id, CertificateKind.CLIENT, state.host, change)
        return seen

    def note_cli_certificate(self, cluster_id: str, host: str, path: str, pem: str) -> None:
        """Note the certificate that cloudhsm-cli presents on a host."""
        self._note(
            cluster_id, CertificateKind.CLIENT, host, lambda earlier: self._cli_reading(earlier, host, path, pem)
        )

    def forget_client(self, cluster_id: str, host: str) -> None:
        """Note that a host no longer connects to a cluster."""
        self._note(cluster_id, CertificateKind.CLIENT, host, lambda _: self._reading(CertificateKind.CLIENT, host, ()))

    def of_host_report(
        self, memory: Memory, anchors: Sequence[Anchor] | None, host: str, cli_file: tuple[str, str] | None
    ) -> list[Observation]:
        """Return what a client host's report adds to the memory, for the caller to store with its own observation.

        `anchors` is None if they were not read. `cli_file` is the path and the PEM of cloudhsm-cli's certificate.
        """
        known = certificate_readings(memory.observations)
        readings = []
        if anchors is not None:
            readings.append(self._anchor_reading(anchors))
        if cli_file:
            readings.append(self._cli_reading(known.get((CertificateKind.CLIENT, host)), host, *cli_file))
        return [_observation(new) for new in readings if new.adds_to(known.get((new.kind, new.host)))]

    def note_stored(
        self,
        replica: Replica,
        token: Token,
        listed: Sequence[Key] | None = None,
        *,
        is_whole: bool = True,
        deleted: Key | None = None,
    ) -> None:
        """Note the certificates in a cluster's storage; a token outside a cluster has no list.

        `listed` are the token's objects, if the caller has listed them. `is_whole` is false if some may be missing.
        `deleted` is a certificate that the caller has just deleted, which another crypto user may have noted.
        """
        if not replica.known_cluster_id:
            return
        user = self.connection.login(replica).user.lower()

        def change(earlier: CertificateReading | None) -> CertificateReading:
            keys = token.objects.find({"class": 1}) if listed is None else listed
            known = earlier.certificates if earlier else ()
            seen = _stored_certificates(token, keys, user, known)
            # A library without certificate storage lists no certificate, whatever the cluster has.
            saw_all = is_whole and (bool(seen) or token.stores_certificates)
            merged = merged_certificates(earlier, seen, {user} if saw_all else ())
            # Whether crypto users see each other's certificates is not documented, but a deleted one is gone for all.
            gone = {old.sha256 for old in known if old.part == user}
            if deleted and deleted.material:
                gone.add(deleted.material.digest.hex())
            gone -= {remaining.sha256 for remaining in merged if remaining.part == user}
            return self._reading(CertificateKind.STORED, "", [kept for kept in merged if kept.sha256 not in gone])

        try:
            self._note(replica.known_cluster_id, CertificateKind.STORED, "", change)
        except (Conflict, DeviceError, Unreachable) as error:
            _logger.warning("status may not know the stored certificates: %s", error)

    def note_integrations(self, cluster_id: str, host: str, pems: Iterable[tuple[str, str, str]]) -> None:
        """Note the certificates of all integrations on a host that use a cluster, each as PEM, name and product."""
        reading = self._reading(CertificateKind.INTEGRATION, host, _parse(pems))
        self._note(cluster_id, CertificateKind.INTEGRATION, host, lambda _: reading)

    def _anchor_reading(self, anchors: Sequence[Anchor]) -> CertificateReading:
        seen = _parse((anchor.certificate, anchor.reference, "") for anchor in anchors)
        return self._reading(CertificateKind.ANCHOR, "", seen, is_complete=len(seen) == len(anchors))

    def _cli_reading(self, earlier: CertificateReading | None, host: str, path: str, pem: str) -> CertificateReading:
        """Return a host's reading with a new look at cloudhsm-cli's file, which other components may name too."""
        known = earlier.certificates if earlier else ()
        components = {"cli", *(old.part for old in known if old.name == path)}
        seen = _parse((pem, path, component) for component in components)
        certificates = merged_certificates(earlier, seen, components if seen else ())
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

    def _note(self, cluster_id: str, kind: CertificateKind, host: str, change: _Change) -> None:
        history = self.connection.history
        try:
            memory = history.memory(cluster_id)
        except (Conflict, Unreachable) as error:
            _logger.info("certificates were not noted: %s", error)
            return
        earlier = certificate_readings(memory.observations).get((kind, host))
        reading = change(earlier)
        if reading.adds_to(earlier):
            remember(history, cluster_id, memory, [_observation(reading)])


def _observation(reading: CertificateReading) -> Observation:
    """On every machine of a team, `local` is another host."""
    return reading.as_observation(is_private=reading.host == LOCAL)


def _parse(pems: Iterable[tuple[str, str, str]]) -> tuple[SeenCertificate, ...]:
    """Return the readable ones of these certificates, each given as PEM, name and part."""
    certificates = []
    for pem, name, part in pems:
        from hsmctl.cluster.io.seen_certificates import seen_in_pem  # loads cryptography, which most clusters spare

        if certificate := seen_in_pem(pem, name, part):
            certificates.append(certificate)
    return tuple(certificates)


def _stored_certificates(
    token: Token, keys: Iterable[Key], user: str, known: Iterable[SeenCertificate]
) -> list[SeenCertificate]:
    """Return the certificates among a token's objects. Only new ones are read: an HSM allows ten reads a second."""
    known_by_digest = {certificate.sha256: certificate for certificate in known}
    certificates = []
    for key in keys:
        if key.identity.object_class is not ObjectClass.CERTIFICATE:
            continue
        certificate = known_by_digest.get(key.material.digest.hex()) if key.material else None
        if certificate is None:
            from hsmctl.cluster.io.seen_certificates import seen_in_der  # loads cryptography

            certificate = seen_in_der(token.objects.values(key).get("value", b""), "")
        if certificate:
            name = str(key.identity)
            certificates.append(replace(certificate, name=name, part=user, key_id=key.identity.key_id.hex()))
    return certificates
