"""Completes an integration with what its host has: the product's folder, its user, and the library."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.integration.io.shell_host import ServiceHost
from hsmctl.integration.rules.host import LAYOUTS, HostFile, HostSoftware, configured_user, layout_of, main_file
from hsmctl.integration.rules.integration import HsmLibrary, Integration, Product
from hsmctl.integration.rules.libraries import NEEDS
from hsmctl.integration.rules.oracle import homes_in


def with_product(integration: Integration, host: ServiceHost) -> Integration:
    """Add the folder, the service and the user of the product.

    Raises:
        Conflict: the product is not installed.
        UsageError: a value cannot be found out.
    """
    if integration.product in LAYOUTS:
        return _with_server(integration, host)
    if integration.product is Product.ORACLE:
        return replace(integration, home=integration.home or _oracle_home(host), user=integration.user or "oracle")
    if not integration.user:
        raise UsageError("no service account given", "hsmctl must know which account may read the PIN", "--user NAME")
    return integration


def with_library(integration: Integration, library: HsmLibrary, software: HostSoftware) -> Integration:
    """Add the library, its file, and what its configuration needs to know about the host."""
    usual = f"{software.sdk}/lib/libcloudhsm_pkcs11.so" if integration.token else software.find("*/libsofthsm2.so")
    return replace(
        integration,
        library=library,
        module=software.find(NEEDS[library].file) if NEEDS[library].from_aws else integration.module or usual,
        systemd=software.systemd,
        openssl_file=software.openssl_file,
        openssl_section=software.openssl_section,
        java_providers=software.java_providers,
    )


def _with_server(integration: Integration, host: ServiceHost) -> Integration:
    homes = [integration.home] if integration.home else [each.home for each in LAYOUTS[integration.product]]
    places = {main_file(placed): placed for placed in (replace(integration, home=home) for home in homes)}
    files = host.files.read([*places, *(layout_of(each).defaults for each in places.values())])
    found = next((placed for path, placed in places.items() if path in files), None)
    if found is None:
        what = f"{integration.product} is not installed on {integration.host}"
        raise Conflict(what, f"there is no {' or '.join(places)}", "install its package")
    layout = layout_of(found)
    configured = configured_user("\n".join(file.content for file in files.values()))
    return replace(found, unit=found.unit or layout.unit, user=configured or found.user or layout.user)


def _oracle_home(host: ServiceHost) -> str:
    homes = homes_in(host.files.read(["/etc/oratab"]).get("/etc/oratab", HostFile()).content)
    if len(homes) != 1:
        raise UsageError(
            "cannot choose ORACLE_HOME", f"/etc/oratab names {', '.join(homes) or 'none'}", "--home FOLDER"
        )
    return homes[0]
