"""The files that an integration has on its host, and how they are told from files of others at the same paths."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath

from hsmctl.base.findings import Finding
from hsmctl.integration.rules import java, openssl, oracle
from hsmctl.integration.rules.file_parts import FilePart, MarkedBlock, OwnFile, lines
from hsmctl.integration.rules.finding import bad, ok
from hsmctl.integration.rules.host import HostFile, layout_of
from hsmctl.integration.rules.integration import (
    FOLDER,
    LAB_TOKENS,
    OPENSSL_SERVERS,
    RECORD,
    Integration,
    Product,
    record_of,
)
from hsmctl.integration.rules.plain_text import assignment
from hsmctl.integration.rules.web_servers import server_parts
from hsmctl.token.rules.pkcs11_uri import uri_of

NO_FILE_REPLACED = ("only files written by hsmctl are replaced", "a file would be overwritten")
HIDDEN = "•••"
"""Stands for a secret in files that are only shown."""
_JAVA = (Product.TOMCAT, Product.JAVA)


def parts_of(
    integration: Integration | None,
    pin: str = HIDDEN,
    values: Mapping[str, str] | None = None,
    references: Mapping[str, str] | None = None,
) -> tuple[FilePart, ...]:
    """The parts in the order of writing.

    `values` has the token's variables, and `references` the reference PEM file of each key, by its kind.
    """
    if integration is None:
        return ()
    record = OwnFile(path=integration.path(RECORD), topic="record", content=record_of(integration), derived=False)
    if integration.product is Product.ORACLE:
        return record, *oracle.oracle_parts(integration)
    of_token = {name: (values or {}).get(name, HIDDEN) for name in integration.token_variables}
    variables = {**integration.variables, **of_token, **_variables(integration, pin)}
    parts = [record, *_environment(integration, pin, variables), *_service(integration), *_certificates(integration)]
    if integration.product in OPENSSL_SERVERS:
        parts += [*openssl.openssl_parts(integration, references or {}), *server_parts(integration, [*variables])]
    if integration.product in _JAVA:
        parts += java.java_parts(integration)
    return tuple(parts)


def paths_of(*integrations: Integration | None) -> list[str]:
    """Every path that one of the integrations writes."""
    return list(dict.fromkeys(part.path for each in integrations for part in parts_of(each)))


def own_folders(integration: Integration) -> list[str]:
    """The folders that hsmctl may have created, innermost first. They are removed when they are empty."""
    folders = [integration.path(), FOLDER, str(PurePosixPath(FOLDER).parent), LAB_TOKENS, _drop_ins(integration)]
    if integration.product is Product.ORACLE:
        return [*folders, *oracle.FOLDERS]
    return folders


def foreign_files(
    one: Integration, parts: Sequence[FilePart], installed: Integration | None, present: Mapping[str, HostFile]
) -> list[str]:
    """The paths of these parts at which the host has a file that hsmctl did not write, or a link to nothing."""
    recorded = set(paths_of(installed))
    if installed is None and one.path("environment") in present.get(one.path("run"), HostFile()).content:
        # Only the record was deleted, which is the fix for a damaged one.
        recorded = {path for path in present if path.startswith(f"{one.path()}/")}
    there = (part for part in parts if part.path in present)
    return [part.path for part in there if not _may_change(part, present[part.path], recorded=part.path in recorded)]


def own_parts(one: Integration | None, present: Mapping[str, HostFile]) -> list[FilePart]:
    """The parts of an installed integration, except files that somebody has replaced with their own."""
    foreign = foreign_files(one, parts_of(one), one, present) if one else []
    return [part for part in parts_of(one) if part.path not in foreign]


def foreign_finding(one: Integration, paths: Sequence[str]) -> Finding:
    """Whether the integration can be written without replacing one of these files."""
    if not paths:
        return ok("other files", "no file conflicts")
    return bad("other files", f"hsmctl did not write {', '.join(paths)}", f"rename or move it on {one.host}")


def _variables(integration: Integration, pin: str) -> Mapping[str, str]:
    if integration.product in OPENSSL_SERVERS:
        return openssl.openssl_variables(integration, pin)
    if integration.product in _JAVA:
        return java.java_variables(integration, pin)
    return {
        "PKCS11_MODULE": integration.module,
        "PKCS11_TOKEN": integration.token_label,
        "PKCS11_PIN_FILE": integration.path("pin"),
        "PKCS11_KEYS": " ".join(uri_of(key.identity, integration.token_label) for key in integration.keys),
    }


def _environment(integration: Integration, pin: str, variables: Mapping[str, str]) -> Iterator[OwnFile]:
    """The secrets, and the script `run`, which starts any command with the service's environment."""
    owner = "root" if integration.product in OPENSSL_SERVERS else integration.user
    content = lines(*(assignment(name, value) for name, value in variables.items()))
    yield OwnFile(path=integration.path("pin"), topic="PIN", content=pin, mode=0o400, owner=owner)
    yield OwnFile(path=integration.path("environment"), topic="environment", content=content, mode=0o400, owner=owner)
    script = lines("#!/bin/sh", _sourcing(integration), 'exec "$@"')
    yield OwnFile(path=integration.path("run"), topic="environment", content=script, mode=0o755)
    if integration.unit and owner != "root":
        # systemd also runs commands of a unit as root, so it must not read a file that the service's user can change.
        yield OwnFile(path=_unit_environment(integration), topic="environment", content=content, mode=0o400)


def _unit_environment(integration: Integration) -> str:
    as_root = integration.product in OPENSSL_SERVERS or integration.user == "root"
    return integration.path("environment" if as_root else "unit-environment")


def _service(integration: Integration) -> Iterator[FilePart]:
    """What gives the environment to the service. A drop-in outlasts updates of the package; an edited unit does not."""
    if integration.unit and integration.systemd:
        writable = integration.lab_folder and f"ReadWritePaths=-{integration.lab_folder}"
        content = lines("[Service]", f"EnvironmentFile={_unit_environment(integration)}", writable)
        path = f"{_drop_ins(integration)}/hsmctl-{integration.name}.conf"
        yield OwnFile(path=path, topic="environment", content=content, mark=f"{integration.path()}/")
    elif defaults := layout_of(integration).defaults:
        content = lines(f"if [ -r {integration.path('environment')} ]; then {_sourcing(integration)}; fi")
        yield MarkedBlock(path=defaults, topic="environment", content=content)


def _certificates(integration: Integration) -> Iterator[OwnFile]:
    for key in integration.keys if integration.product is not Product.PKCS11 else ():
        yield OwnFile(path=integration.path(f"{key.kind}.crt"), topic="certificate", content=key.certificate)


def _drop_ins(integration: Integration) -> str:
    return f"/etc/systemd/system/{integration.unit}.service.d"


def _sourcing(integration: Integration) -> str:
    return f"set -a; . {integration.path('environment')}; set +a"


def _may_change(part: FilePart, file: HostFile, *, recorded: bool) -> bool:
    if file.dangling or not isinstance(part, OwnFile):
        return not file.dangling
    if part.mark and file.content.strip():
        return part.mark in file.content
    return recorded
