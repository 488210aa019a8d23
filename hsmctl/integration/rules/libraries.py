"""Chooses the library (provider, engine or PKCS#11 module) that connects a server or program to the HSM.

The requirements follow the CloudHSM user guide, pages openssl-library and openssl-provider-library.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from hsmctl.agent.curves import EC_CURVES
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.integration.rules.host import HostSoftware, version_of
from hsmctl.integration.rules.integration import OPENSSL_SERVERS, HsmLibrary, Integration, Product
from hsmctl.token.rules.hsm_types import CURRENT_TYPE, type_named

LIBP11_MAX_PIN_BYTES = 31
"""The libp11 engine truncates a longer PIN in a file, so that every login would fail."""
_RSA_ALGORITHMS = ("RSA-2048", "RSA-3072", "RSA-4096")
_JAVA_PRODUCTS = (Product.TOMCAT, Product.JAVA)


@dataclass(frozen=True, slots=True, kw_only=True)
class LibraryNeeds:
    """The products and keys that a library supports, and the software that it needs on the host."""

    products: tuple[Product, ...]
    package: str = ""
    file: str = ""
    """A glob pattern for the path of the library's file; empty if no file is required."""
    component: str = "pkcs11"
    """The component of Client SDK 5 whose configuration it uses."""
    openssl: str = ""
    """The oldest supported version of OpenSSL; empty if OpenSSL is not needed."""
    algorithms: tuple[str, ...] = ("RSA", *(curve.algorithm for curve in EC_CURVES.values() if curve.suits_tls_server))
    """The prefixes of the names of the supported key algorithms."""

    @property
    def from_aws(self) -> bool:
        """Whether it is a library of AWS that talks to CloudHSM directly, without a PKCS#11 module."""
        return self.component != "pkcs11"


NEEDS: Mapping[HsmLibrary, LibraryNeeds] = {
    HsmLibrary.CLOUDHSM_PROVIDER: LibraryNeeds(
        products=(Product.NGINX, Product.HAPROXY),
        package="cloudhsm-openssl-provider",
        file="*cloudhsm_openssl_provider.so",
        component="openssl-provider",
        openssl="3.2",
    ),
    HsmLibrary.CLOUDHSM_ENGINE: LibraryNeeds(
        products=(Product.NGINX, Product.APACHE),
        package="cloudhsm-dyn",
        file="*/libcloudhsm_openssl_engine.so",
        component="dyn",
        openssl="1.1.1",
        algorithms=(
            *_RSA_ALGORITHMS,
            *(curve.algorithm for curve in EC_CURVES.values() if curve.suits_cloudhsm_engine),
        ),
    ),
    HsmLibrary.CLOUDHSM_JCE: LibraryNeeds(
        products=_JAVA_PRODUCTS,
        package="cloudhsm-jce",
        file="*/java/cloudhsm-*.jar",
        component="jce",
        algorithms=("RSA",),
    ),
    HsmLibrary.PKCS11_PROVIDER: LibraryNeeds(
        products=OPENSSL_SERVERS, package="pkcs11-provider", file="*/ossl-modules/pkcs11.so", openssl="3.0.7"
    ),
    HsmLibrary.PKCS11_ENGINE: LibraryNeeds(
        products=(Product.NGINX, Product.APACHE),
        package="libengine-pkcs11-openssl (Red Hat: openssl-pkcs11)",
        file="*/engines-*/pkcs11.so",
        openssl="1.1.1",
    ),
    HsmLibrary.SUNPKCS11: LibraryNeeds(products=_JAVA_PRODUCTS),
    HsmLibrary.PKCS11: LibraryNeeds(products=(Product.PKCS11, Product.ORACLE), algorithms=("",)),
}
"""The requirements of each library, in the order of preference."""


def choose_library(
    integration: Integration, wanted: HsmLibrary | None, software: HostSoftware, hsm_type: str
) -> HsmLibrary:
    """Return the requested library, or else the first one that works with the host's software.

    Raises UsageError if the requested library does not suit the product or token, and Conflict if no library has its
    requirements met.
    """
    product = integration.product
    candidates = [candidate for candidate, needs in NEEDS.items() if product in needs.products]
    candidates = [
        candidate for candidate in candidates if NEEDS[candidate].from_aws == integration.on_cloudhsm
    ] or candidates
    if wanted and wanted not in candidates:
        why = f"it does not connect {product} to {integration.token or 'the lab'}"
        raise UsageError(f"--library {wanted}", why, f"choose {' or '.join(candidates)}")
    obstacles = {
        candidate: _missing_requirement(candidate, product, software, hsm_type)
        for candidate in ([wanted] if wanted else candidates)
    }
    for library, obstacle in obstacles.items():
        if not obstacle:
            return library
    why = "; ".join(f"{library} needs {obstacle}" for library, obstacle in obstacles.items())
    raise Conflict(f"{product} on {integration.host} has no library for the HSM", why, "hsmctl help integrations")


def check_algorithm(library: HsmLibrary, label: str, algorithm: str) -> None:
    """Raise Conflict unless hsmctl supports keys of this algorithm with the library."""
    supported = NEEDS[library].algorithms
    if not algorithm.startswith(supported):
        why = f"it is {algorithm}; with {library} hsmctl supports {', '.join(supported)}"
        raise Conflict(f"cannot use the key {label}", why, "--generate rsa")


def _missing_requirement(library: HsmLibrary, product: Product, software: HostSoftware, hsm_type: str) -> str:
    """Return the first requirement of the library that is not met, as a phrase; empty if it can be used."""
    needs = NEEDS[library]
    if version_of(software.openssl) < version_of(needs.openssl):
        return f"OpenSSL {needs.openssl} or later (found: {software.openssl or 'no command openssl'})"
    if library is HsmLibrary.CLOUDHSM_PROVIDER and not type_named(hsm_type).works_with_openssl_provider:
        return f"an {CURRENT_TYPE.name} cluster (found: {hsm_type})"
    if product is Product.HAPROXY and version_of(software.haproxy) < (2, 6):
        return f"HAProxy 2.6 or later (found: {software.haproxy or 'no command haproxy'})"
    if product in _JAVA_PRODUCTS and not software.java_providers:
        return "Java 9 or later, with keytool"
    if needs.file and not software.find(needs.file):
        return f"the package {needs.package}"
    if library is HsmLibrary.CLOUDHSM_JCE and version_of(software.java_compiler) < (11,):
        compiler_version = software.java_compiler or "Java without that module"
        return f"a JDK 11 or later, with the module jdk.compiler, to register the key (found: {compiler_version})"
    return ""
