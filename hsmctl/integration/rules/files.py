"""Lists the files that an integration has on its host, and tells them from other people's files.

`parts_of` derives all parts of an integration from its settings. Plans write those parts, and `integration check`
compares the host with them and reports a difference under the part's `topic`. A foreign file is one at such a path that
hsmctl did not write; it is never replaced or deleted.

Except for Oracle, the integration's folder has the files `pin` and `environment`, and the script `run`.
"""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath

from hsmctl.base.findings import Finding
from hsmctl.integration.rules import java, openssl, oracle
from hsmctl.integration.rules.file_parts import (
    CERTIFICATE_TOPIC,
    FilePart,
    MarkedBlock,
    OwnFile,
    lines,
)
from hsmctl.integration.rules.finding import bad, ok
from hsmctl.integration.rules.host import HostFile, layout_of
from hsmctl.integration.rules.integration import (
    FOLDER,
    LAB_TOKENS,
    OPENSSL_SERVERS,
    RECORD,
    Integration,
    Product,
    format_record,
)
from hsmctl.integration.rules.plain_text import format_assignment
from hsmctl.integration.rules.web_servers import server_parts
from hsmctl.token.rules.pkcs11_uri import uri_of

NO_FILE_REPLACED = ("only files written by hsmctl are replaced", "a file would be overwritten")
"""The two texts of a plan's precondition: what must hold, and the problem if it does not."""
HIDDEN = "•••"
"""The placeholder for a secret in files that are only displayed."""
_JAVA_PRODUCTS = (Product.TOMCAT, Product.JAVA)


def parts_of(
    integration: Integration | None,
    pin: str = HIDDEN,
    values: Mapping[str, str] | None = None,
    references: Mapping[str, str] | None = None,
) -> tuple[FilePart, ...]:
    """Return the integration's files and blocks in the order in which they are written; none for None.

    Args:
        pin: The PIN with which the service logs in. The default is enough if the files are not to be written.
        values: The values of the token's environment variables. Missing ones become a placeholder.
        references: By key type, such as `rsa`, the PEM from cloudhsm-cli that points to the key on the HSM and takes
            the place of a private key file.
    """
    if integration is None:
        return ()
    record = OwnFile(path=integration.path(RECORD), topic="record", content=format_record(integration), derived=False)
    if integration.product is Product.ORACLE:
        return record, *oracle.oracle_parts(integration)
    token_variables = {name: (values or {}).get(name, HIDDEN) for name in integration.token_variables}
    variables = {**integration.variables, **token_variables, **_product_variables(integration, pin)}
    parts = [
        record,
        *_environment_files(integration, pin, variables),
        *_service_parts(integration),
        *_certificate_files(integration),
    ]
    if integration.product in OPENSSL_SERVERS:
        parts += [*openssl.openssl_parts(integration, references or {}), *server_parts(integration, [*variables])]
    if integration.product in _JAVA_PRODUCTS:
        parts += java.java_parts(integration)
    return tuple(parts)


def paths_of(*integrations: Integration | None) -> list[str]:
    """Return every path that any of the integrations writes, each once."""
    return list(dict.fromkeys(part.path for integration in integrations for part in parts_of(integration)))


def own_folders(integration: Integration) -> list[str]:
    """Return the folders that hsmctl may have created, innermost first. They are removed when they are empty."""
    folders = [integration.path(), FOLDER, str(PurePosixPath(FOLDER).parent), LAB_TOKENS, _drop_in_folder(integration)]
    if integration.product is Product.ORACLE:
        return [*folders, *oracle.FOLDERS]
    return folders


def foreign_files(
    integration: Integration,
    parts: Sequence[FilePart],
    installed: Integration | None,
    host_files: Mapping[str, HostFile],
) -> list[str]:
    """Return the paths of the parts at which the host has a file that hsmctl did not write, or a broken link.

    A file counts as hsmctl's if it contains the part's `mark`, a text that hsmctl puts into files outside its own
    folder. For a part without a mark, or an empty file, the path must belong to the installed integration. If the
    record is gone but hsmctl's script `run` is still there, everything in the integration's folder counts as hsmctl's.

    Args:
        installed: The integration as the host records it now; None if the host has no record of it.
    """
    recorded = set(paths_of(installed))
    # The script `run` is hsmctl's if it names the integration's environment file.
    if (
        installed is None
        and integration.path("environment") in host_files.get(integration.path("run"), HostFile()).content
    ):
        # Only the record was deleted, as hsmctl advises for a damaged one, so the folder is still hsmctl's.
        recorded = {path for path in host_files if path.startswith(f"{integration.path()}/")}
    existing_parts = (part for part in parts if part.path in host_files)
    return [
        part.path
        for part in existing_parts
        if not _may_change(part, host_files[part.path], recorded=part.path in recorded)
    ]


def own_parts(integration: Integration | None, host_files: Mapping[str, HostFile]) -> list[FilePart]:
    """Return the parts of an installed integration, except files that somebody has replaced with their own."""
    foreign_paths = foreign_files(integration, parts_of(integration), integration, host_files) if integration else []
    return [part for part in parts_of(integration) if part.path not in foreign_paths]


def foreign_finding(integration: Integration, foreign_paths: Sequence[str]) -> Finding:
    """Return a bad finding that names the foreign files, or an ok one if there are none."""
    if not foreign_paths:
        return ok("other files", "no file conflicts")
    return bad(
        "other files", f"hsmctl did not write {', '.join(foreign_paths)}", f"rename or move it on {integration.host}"
    )


def _product_variables(integration: Integration, pin: str) -> Mapping[str, str]:
    """Return the environment variables with which the product finds the HSM library and logs in."""
    if integration.product in OPENSSL_SERVERS:
        return openssl.openssl_variables(integration, pin)
    if integration.product in _JAVA_PRODUCTS:
        return java.java_variables(integration, pin)
    return {
        "PKCS11_MODULE": integration.module,
        "PKCS11_TOKEN": integration.token_label,
        "PKCS11_PIN_FILE": integration.path("pin"),
        "PKCS11_KEYS": " ".join(uri_of(key.identity, integration.token_label) for key in integration.keys),
    }


def _environment_files(integration: Integration, pin: str, variables: Mapping[str, str]) -> Iterator[OwnFile]:
    """Yield the PIN file, the environment files, and the script `run`, which starts a command with them.

    NGINX, Apache and HAProxy (`OPENSSL_SERVERS`) start as root, so their secret files belong to root. Those of other
    products belong to the service's user.
    """
    owner = "root" if integration.product in OPENSSL_SERVERS else integration.user
    content = lines(*(format_assignment(name, value) for name, value in variables.items()))
    yield OwnFile(path=integration.path("pin"), topic="PIN", content=pin, mode=0o400, owner=owner)
    yield OwnFile(path=integration.path("environment"), topic="environment", content=content, mode=0o400, owner=owner)
    script = lines("#!/bin/sh", _source_environment_command(integration), 'exec "$@"')
    yield OwnFile(path=integration.path("run"), topic="environment", content=script, mode=0o755)
    if integration.unit and owner != "root":
        # systemd also runs commands of a unit as root, so it must not read a file that the service's user can change.
        yield OwnFile(path=_unit_environment_path(integration), topic="environment", content=content, mode=0o400)


def _unit_environment_path(integration: Integration) -> str:
    """Return the path of the environment file that systemd reads, which always belongs to root."""
    as_root = integration.product in OPENSSL_SERVERS or integration.user == "root"
    return integration.path("environment" if as_root else "unit-environment")


def _service_parts(integration: Integration) -> Iterator[FilePart]:
    """Yield what passes the environment to the service: a systemd drop-in, or a block in its defaults file.

    A drop-in survives package updates, which an edited unit would not.
    """
    if integration.unit and integration.systemd:
        # Only a service of an emulated cluster has a `lab_folder`, with its SoftHSM copy of the keys.
        writable = integration.lab_folder and f"ReadWritePaths=-{integration.lab_folder}"
        content = lines("[Service]", f"EnvironmentFile={_unit_environment_path(integration)}", writable)
        path = f"{_drop_in_folder(integration)}/hsmctl-{integration.name}.conf"
        yield OwnFile(path=path, topic="environment", content=content, mark=f"{integration.path()}/")
    elif defaults := layout_of(integration).defaults:
        content = lines(
            f"if [ -r {integration.path('environment')} ]; then {_source_environment_command(integration)}; fi"
        )
        yield MarkedBlock(path=defaults, topic="environment", content=content)


def _certificate_files(integration: Integration) -> Iterator[OwnFile]:
    for key in integration.keys if integration.product is not Product.PKCS11 else ():
        yield OwnFile(path=integration.path(f"{key.kind}.crt"), topic=CERTIFICATE_TOPIC, content=key.certificate)


def _drop_in_folder(integration: Integration) -> str:
    return f"/etc/systemd/system/{integration.unit}.service.d"


def _source_environment_command(integration: Integration) -> str:
    return f"set -a; . {integration.path('environment')}; set +a"


def _may_change(part: FilePart, file: HostFile, *, recorded: bool) -> bool:
    """Return whether hsmctl may write this part over the existing file.

    A broken link is never touched, and a block may go into any other file. A whole file must contain hsmctl's mark, or
    if it has no mark or no content, be `recorded` as part of the installed integration.
    """
    if file.dangling or not isinstance(part, OwnFile):
        return not file.dangling
    if part.mark and file.content.strip():
        return part.mark in file.content
    return recorded
