"""What each HSM type can do (user guide: HSM types, quotas, FIPS validation, deprecations, hsm-metrics-cw)."""

from dataclasses import dataclass, replace
from datetime import UTC, datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """Capacity of an HSM."""

    keys: int
    asymmetric: int
    """Maximum asymmetric keys, which also count as keys."""
    users: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmType:
    """An HSM type. The defaults are what hsmctl expects of a type that it does not know."""

    name: str
    limits: Limits
    is_current_generation: bool = False
    is_superseded: bool = False
    """Whether clusters migrate away from it, so that a change to it is a rollback."""
    not_created_since: str = ""
    support_ends: datetime | None = None
    fips_certificate: str = ""
    fips_historical_since: str = ""
    oldest_sdk: tuple[int, ...] = ()
    has_mtls: bool = True
    stores_certificates: bool = True
    has_ed25519_and_ml_dsa: bool = True
    changes_id_and_extractable: bool = True
    takes_users_of_other_types: bool = True
    works_with_openssl_provider: bool = True
    reports_temperature: bool = False


CURRENT_TYPE = HsmType(
    name="hsm2m.medium",
    limits=Limits(keys=16_666, asymmetric=3_333, users=1_024),
    is_current_generation=True,
    fips_certificate="FIPS 140-3 certificate #4703",
    oldest_sdk=(5, 9),
)
"""The type of new and restored clusters."""
_FIRST_GENERATION = "hsm1"
_CURRENT_GENERATION = "hsm2"
_TYPES = (
    CURRENT_TYPE,
    HsmType(
        name="hsm1.medium",
        limits=Limits(keys=3_300, asymmetric=3_300, users=250),
        is_superseded=True,
        not_created_since="April 2025",
        support_ends=datetime(2026, 3, 31, tzinfo=UTC),
        fips_certificate="FIPS 140-2 certificate #4218",
        fips_historical_since="2026-01-04",
        has_mtls=False,
        stores_certificates=False,
        has_ed25519_and_ml_dsa=False,
        changes_id_and_extractable=False,
        takes_users_of_other_types=False,
        works_with_openssl_provider=False,
        reports_temperature=True,
    ),
)


def type_named(name: str) -> HsmType:
    """Return an HSM type. An unknown one has the client software of its generation, and no FIPS certificate."""
    for hsm_type in _TYPES:
        if hsm_type.name == name:
            return hsm_type
    if name.startswith(_CURRENT_GENERATION):
        return replace(CURRENT_TYPE, name=name, fips_certificate="")
    is_first_generation = name.startswith(_FIRST_GENERATION)
    return HsmType(name=name, limits=CURRENT_TYPE.limits, works_with_openssl_provider=not is_first_generation)
