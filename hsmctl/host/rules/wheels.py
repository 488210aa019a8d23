"""The Python wheels that key operations need on a client host, pinned by their SHA-256 hashes.

The agent needs python-pkcs11 and asn1crypto. `HostPython.wheel_set` selects the wheels that fit a host, and
`io/wheel_files.py` obtains them.
"""

from collections.abc import Mapping
from dataclasses import dataclass

_PKCS11_HASHES: Mapping[tuple[str, str], str] = {
    ("3.9", "x86_64"): "b4a778ceb44cb6883b32246961b5551a52dfbf0cbfd478139d2c727ab36c048b",
    ("3.9", "aarch64"): "22d110e9c6316677b39acda937d2d77cdd13758c9bf24a48166fa78032a9f741",
    ("3.10", "x86_64"): "703d63847db10636d223a21c4b23d5d1d35c748b3e11b6710cc86b53ed449c0b",
    ("3.10", "aarch64"): "e068d45ce3cfa5fe680002d51a23209e0dad08eaf4d4a7ee03394553c17a47c6",
    ("3.11", "x86_64"): "9aa098df6530ab47db289e32bcc4b2d08a741ca5845e97d26e239e04f395d908",
    ("3.11", "aarch64"): "3152127781fb4562cec15d5e5fd3631076bfecb4c3a764fd8f9d57bee1f1ef6d",
    ("3.12", "x86_64"): "431ab2da60074f08e0a96b6cb4aa61816feebf620a93625f7a0f6579dfc7ef5a",
    ("3.12", "aarch64"): "bd388ac88c33452a4c0c6d517cb5b12de59f198213d2b033ab979bb75e85c0a0",
    ("3.13", "x86_64"): "7270f8844463f2ac713df63a21d4a8c7111c57ca5edfb8bf34156e45d7cb855b",
    ("3.13", "aarch64"): "6c05e23631b0e95585a7936392df12ac68fc5051e24f12a952bf536d5cf83baf",
    ("3.14", "x86_64"): "98134f4c8ef5f335df9f4f2e60994eb8dbc3872a3aa30641e7002b3c14a40826",
    ("3.14", "aarch64"): "ced1bce4f7b83fd3a806ccffa8d5ad644a0f16f3684a1357ed2cf027ebe8716a",
    ("3.15", "x86_64"): "969acd3553d6f8777c3aa003395b24e7d03bcd58fc7d84e5840bc1cc669ce8cb",
    ("3.15", "aarch64"): "206b22494cbec9c26c23efe97674e63653aff718091c68550da11465229d4cf8",
}
"""The hashes of python-pkcs11's wheels, by CPython version and architecture. The wheels need glibc 2.17; every system
that Client SDK 5 supports has a newer one."""


@dataclass(frozen=True, slots=True)
class Wheel:
    """One file of a release."""

    project: str
    version: str
    sha256: str

    def __str__(self) -> str:
        return f"{self.project} {self.version}"

    @property
    def requirement(self) -> str:
        """The release, as pip names it."""
        return f"{self.project}=={self.version}"

    @property
    def file_pattern(self) -> str:
        """Matches the files of the release, for all platforms."""
        return f"{self.project.replace('-', '_')}-{self.version}-*.whl"


_ASN1CRYPTO = Wheel("asn1crypto", "1.5.1", "db4e40728b728508912cbb3d44f19ce188f218e9eba635821bb4b68564f8fd67")


@dataclass(frozen=True, slots=True, kw_only=True)
class WheelSet:
    """The wheels for one Python on one architecture."""

    python: str
    machine: str
    """The architecture, such as `x86_64`."""
    wheels: tuple[Wheel, ...]

    def __str__(self) -> str:
        return f"{' and '.join(map(str, self.wheels))} for Python {self.python} on {self.machine}"

    @property
    def pip_options(self) -> tuple[str, ...]:
        """The options with which `pip download` chooses them on any machine."""
        platform = f"manylinux2014_{self.machine}"
        return ("--no-deps", "--only-binary=:all:", f"--python-version={self.python}", f"--platform={platform}")


@dataclass(frozen=True, slots=True, kw_only=True)
class HostPython:
    """The Python of a client host in which the agent runs."""

    path: str
    version: str
    abi: str = ""
    """Such as `cpython-3.9`; a build with other binary modules has letters after it."""
    machine: str = ""
    has_glibc: bool = True
    has_library: bool
    """Whether the host has a PKCS#11 library that the context would use."""
    problem: str = ""
    """Why it cannot use python-pkcs11; empty if it can."""

    @property
    def wheel_set(self) -> WheelSet | None:
        """The wheels that fit this Python; None if none are pinned for it."""
        python = self.abi.removeprefix("cpython-")
        sha256 = _PKCS11_HASHES.get((python, self.machine))
        if sha256 is None or not self.has_glibc:
            return None
        pkcs11 = Wheel("python-pkcs11", self.pkcs11_version, sha256)
        return WheelSet(python=python, machine=self.machine, wheels=(pkcs11, _ASN1CRYPTO))

    @property
    def pkcs11_version(self) -> str:
        """The release of python-pkcs11 for it; 0.9.4 is the last one for Python 3.9."""
        return "0.9.4" if self.version.startswith("3.9.") else "0.10.1"
