"""Defines the benchmarks of `key bench`, and combines their measurements.

Each benchmark creates a temporary session key on the token, and signs or encrypts with it repeatedly.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from math import ceil

from hsmctl.agent.curves import ED25519, P256, P384
from hsmctl.token.rules.key import KeyKind
from hsmctl.token.rules.mechanism import Mechanism, Speed, TokenFacts


@dataclass(frozen=True, slots=True, kw_only=True)
class Bench:
    """One benchmark."""

    name: str
    kind: KeyKind
    size: str
    """The key's size in bits, or its curve."""
    how: str
    """`sign` or `encrypt`."""
    mechanism: Mechanism
    bytes: int
    """Data in each operation, in bytes."""

    def is_offered(self, facts: TokenFacts) -> bool:
        """Return whether the token lists the benchmark's mechanism."""
        return facts.offers(self.mechanism.name)


def _signing_bench(name: str, kind: KeyKind, size: str, mechanism: Mechanism, data_bytes: int) -> Bench:
    return Bench(name=name, kind=kind, size=size, how="sign", mechanism=mechanism, bytes=data_bytes)


def _encryption_bench(name: str, mechanism: Mechanism) -> Bench:
    return Bench(name=name, kind=KeyKind.AES, size="256", how="encrypt", mechanism=mechanism, bytes=1024)


_PSS = Mechanism(name="RSA_PKCS_PSS", hash="sha256", salt=32)
BENCHES: Mapping[str, Bench] = {
    bench.name: bench
    for bench in (
        *(
            _signing_bench(f"rsa-{bits}", KeyKind.RSA, bits, Mechanism(name="RSA_PKCS"), 51)
            for bits in ("2048", "3072", "4096")
        ),
        _signing_bench("rsa-2048-pss", KeyKind.RSA, "2048", _PSS, 32),
        _signing_bench("ec-p256", KeyKind.EC, P256.name, Mechanism(name="ECDSA"), 32),
        _signing_bench("ec-p384", KeyKind.EC, P384.name, Mechanism(name="ECDSA"), 48),
        _signing_bench("ed25519", KeyKind.ED25519, ED25519.name, Mechanism(name="EDDSA"), 32),
        _signing_bench("hmac-sha256", KeyKind.GENERIC, "256", Mechanism(name="SHA256_HMAC"), 1024),
        _encryption_bench("aes-256-cbc", Mechanism(name="AES_CBC", iv=bytes(16))),
        _encryption_bench("aes-256-gcm", Mechanism(name="AES_GCM", iv=bytes(12))),
    )
}
"""The benchmarks by name. Signatures are over a digest, which for RSA PKCS#1 is wrapped in a DigestInfo. MACs and
ciphertexts are over 1 KiB."""


def combine_speeds(speeds: Sequence[Speed]) -> Speed:
    """Combine the measurements of parallel connections into one, from the first start to the last end."""
    began = min(speed.began for speed in speeds)
    end = max(speed.began + speed.seconds for speed in speeds)
    latencies = tuple(sorted(latency for speed in speeds for latency in speed.latencies))
    return Speed(count=sum(speed.count for speed in speeds), began=began, seconds=end - began, latencies=latencies)


def percentile(latencies: Sequence[float], share: float) -> float:
    """Return the nearest-rank percentile of sorted latencies. `share` is between 0 and 1."""
    return latencies[max(0, ceil(len(latencies) * share) - 1)]
