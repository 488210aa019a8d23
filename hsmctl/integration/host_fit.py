"""Fills in the settings of an integration that depend on what is installed on its host.

While `plans.py` plans `integration apply`, it calls these functions to add the product's folder, service and user, and
the path of the HSM library. Both return a changed copy, and write nothing to the host.
"""

from dataclasses import replace

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.integration.io.shell_host import ServiceHost
from hsmctl.integration.rules.host import LAYOUTS, HostFile, HostSoftware, configured_user, layout_of, main_file
from hsmctl.integration.rules.integration import HsmLibrary, Integration, Product
from hsmctl.integration.rules.libraries import NEEDS
from hsmctl.integration.rules.oracle import parse_oracle_homes


def add_product_settings(integration: Integration, host: ServiceHost) -> Integration:
    """Return the integration with the configuration folder, service and user of its product.

    Raises Conflict if the product is not installed, and UsageError if the user or ORACLE_HOME cannot be detected.
    """
    if integration.product in LAYOUTS:
        return _add_server_settings(integration, host)
    if integration.product is Product.ORACLE:
        return replace(
            integration, home=integration.home or _detect_oracle_home(host), user=integration.user or "oracle"
        )
    if not integration.user:
        raise UsageError("no service account given", "hsmctl must know which account may read the PIN", "--user NAME")
    return integration


def add_library_settings(integration: Integration, library: HsmLibrary, software: HostSoftware) -> Integration:
    """Return the integration with the library, the path of its module, and the host's OpenSSL and Java settings.

    A library of AWS that talks to CloudHSM without a PKCS#11 module (`from_aws`) is itself the module. Any other uses
    the module that the integration names, or by default CloudHSM's PKCS#11 library. For a cluster of the lab the
    integration has no `token`, and the default is SoftHSM.

    Args:
        library: The way in which the product reaches the HSM, such as an OpenSSL engine or a Java provider.
        software: What was found on the host; `find` returns the installed library that matches a pattern.
    """
    default_module = (
        f"{software.sdk}/lib/libcloudhsm_pkcs11.so" if integration.token else software.find("*/libsofthsm2.so")
    )
    return replace(
        integration,
        library=library,
        module=software.find(NEEDS[library].file) if NEEDS[library].from_aws else integration.module or default_module,
        systemd=software.systemd,
        openssl_file=software.openssl_file,
        openssl_section=software.openssl_section,
        java_providers=software.java_providers,
    )


def _add_server_settings(integration: Integration, host: ServiceHost) -> Integration:
    """Find the server's main configuration file, and add its folder, its service and the user of its workers.

    The first layout whose main file exists is taken. A user that the configuration names takes precedence over the
    integration's user and the package's default.
    """
    homes = [integration.home] if integration.home else [layout.home for layout in LAYOUTS[integration.product]]
    candidates = {main_file(candidate): candidate for candidate in (replace(integration, home=home) for home in homes)}
    files = host.files.read([*candidates, *(layout_of(candidate).defaults for candidate in candidates.values())])
    installed = next((candidate for path, candidate in candidates.items() if path in files), None)
    if installed is None:
        what = f"{integration.product} is not installed on {integration.host}"
        raise Conflict(what, f"there is no {' or '.join(candidates)}", "install its package")
    layout = layout_of(installed)
    worker_user = configured_user("\n".join(file.content for file in files.values()))
    return replace(installed, unit=installed.unit or layout.unit, user=worker_user or installed.user or layout.user)


def _detect_oracle_home(host: ServiceHost) -> str:
    """Return the only ORACLE_HOME in /etc/oratab; raise UsageError if there is none or more than one."""
    homes = parse_oracle_homes(host.files.read(["/etc/oratab"]).get("/etc/oratab", HostFile()).content)
    if len(homes) != 1:
        raise UsageError(
            "cannot choose ORACLE_HOME", f"/etc/oratab names {', '.join(homes) or 'none'}", "--home FOLDER"
        )
    return homes[0]
