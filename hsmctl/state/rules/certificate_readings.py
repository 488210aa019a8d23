"""Converts readings of certificates to and from the notes in a cluster's history."""

from collections.abc import Iterable
from datetime import datetime

from hsmctl.state.rules.certificates import CertificateKind, CertificateReading
from hsmctl.state.rules.note_values import StoredCertificates
from hsmctl.state.rules.notes import ACCEPTED_CERTIFICATES, CERTIFICATES
from hsmctl.state.rules.observation import Observation


def reading_observation(reading: CertificateReading, *, is_private: bool = False) -> Observation:
    """Return the observation that stores a reading.

    Args:
        is_private: Whether it is about this machine, and so must not be sent to the team's shared history.
    """
    stored = StoredCertificates(
        kind=reading.kind, host=reading.host, complete=reading.is_complete, certificates=reading.certificates
    )
    return CERTIFICATES.observation(stored, reading.at, f"{reading.kind} {reading.host}", is_private=is_private)


def certificate_readings(observations: Iterable[Observation]) -> dict[tuple[CertificateKind, str], CertificateReading]:
    """Return the newest reading of each kind and host. `observations` must be sorted oldest first.

    An unreadable one is left out, so that `status` names its kind as never read.
    """
    readings = {}
    for observation in observations:
        for about in CERTIFICATES.abouts(observation):
            if isinstance(stored := CERTIFICATES.read(observation, about), StoredCertificates):
                readings[stored.kind, stored.host] = CertificateReading(
                    kind=stored.kind,
                    host=stored.host,
                    at=observation.at,
                    certificates=stored.certificates,
                    is_complete=stored.complete,
                )
    return readings


def count_stored(observations: Iterable[Observation]) -> int:
    """Return how many certificates the HSMs stored when they were last listed. Every crypto user lists the same."""
    reading = certificate_readings(observations).get((CertificateKind.STORED, ""))
    return len({(stored.name, stored.sha256) for stored in reading.certificates}) if reading else 0


def accepted_at(observations: Iterable[Observation]) -> datetime | None:
    """Return when an operator last accepted the state of the cluster's own certificates."""
    return max((observation.at for observation in filter(ACCEPTED_CERTIFICATES.is_in, observations)), default=None)
