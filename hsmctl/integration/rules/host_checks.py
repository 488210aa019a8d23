"""Judges what was read from an integration's host: files, permissions, processes and limits."""

import re
from collections.abc import Iterator, Mapping, Sequence

from hsmctl.base.findings import Finding
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import pluralize
from hsmctl.integration.rules.file_parts import CERTIFICATE_TOPIC, KEY_REFERENCE_TOPIC, FilePart, OwnFile
from hsmctl.integration.rules.finding import bad, ok, unknown, warn
from hsmctl.integration.rules.host import HostFile, HostSoftware, ServiceState, main_file
from hsmctl.integration.rules.integration import SERVERS, Integration, Product
from hsmctl.integration.rules.web_servers import CHROOT

CONNECTIONS = 900
"""The most connections that a cluster accepts; each process uses one (CloudHSM user guide, page limits)."""
SESSIONS = 1024
"""The most sessions that one process can have; each thread can use one."""
_EFFECTS = {
    "environment": "the service starts without the library's environment variables",
    "OpenSSL": "OpenSSL does not load the HSM library",
    KEY_REFERENCE_TOPIC: "the server cannot find its key",
    "env": "NGINX removes this variable from its workers",
    "ssl_engine": "NGINX cannot load keys through the engine",
}
"""The consequence of a missing file or line, by the file's topic or by the first word of the line."""
_SELINUX_BOOLEANS = {
    Product.NGINX: "httpd_can_network_connect",
    Product.APACHE: "httpd_can_network_connect",
    Product.HAPROXY: "haproxy_connect_any",
}


def file_findings(
    integration: Integration, parts: Sequence[FilePart], host_files: Mapping[str, HostFile]
) -> list[Finding]:
    """Check that every file still has the lines that hsmctl wrote, and that HAProxy's chroot is disabled."""
    fix = integration.command("apply")
    problems = [
        bad(part.topic, message, fix)
        for part in parts
        if (message := _describe_difference(part, host_files.get(part.path)))
    ]
    main_text = host_files.get(main_file(integration), HostFile()).content
    if integration.product is Product.HAPROXY and re.search(f"^{CHROOT}", main_text, re.MULTILINE):
        problems.append(bad("chroot", "HAProxy's workers run in a chroot that lacks the library's files", fix))
    return problems or [ok("files", f"{pluralize(len(parts), 'file')} with the lines that hsmctl wrote")]


def _describe_difference(part: FilePart, file: HostFile | None) -> str:
    """Return what is wrong with a file and what that causes; empty if nothing is.

    A secret file or a certificate must match exactly, and its lines are never quoted.
    """
    if file is None:
        return _append_effect(f"{part.path} is missing", part.topic)
    if isinstance(part, OwnFile) and not part.derived:
        return ""
    if isinstance(part, OwnFile) and (part.secret or part.topic == CERTIFICATE_TOPIC):
        if file.content == part.content:
            return ""
        return f"{part.path} differs from what hsmctl would write"
    existing_lines = {"", *map(str.strip, file.content.splitlines())}
    line = next((line for line in map(str.strip, part.content.splitlines()) if line not in existing_lines), "")
    return line and _append_effect(f"{part.path} lacks '{line}'", line.split()[0], part.topic)


def _append_effect(message: str, *effect_keys: str) -> str:
    """Add to the message the consequence that `_EFFECTS` has for the first of these keys that it knows."""
    return next(
        (f"{message}, so {_EFFECTS[effect_key]}" for effect_key in effect_keys if effect_key in _EFFECTS), message
    )


def rights_findings(
    integration: Integration, parts: Sequence[FilePart], host_files: Mapping[str, HostFile]
) -> list[Finding]:
    """Check that no other user can read a secret file or change any of the integration's files.

    An ACL that grants access is noticed too, because it shows in the group bits of the mode.
    """
    own_files = [part for part in parts if isinstance(part, OwnFile)]
    own_files.append(OwnFile(path=integration.path(), topic="rights", mode=0o755))
    own_files.append(OwnFile(path=integration.lab_folder, topic="rights", mode=0o700, owner=integration.user))
    problems = [
        finding
        for part in own_files
        if part.path in host_files
        for finding in _permission_problems(integration, part, host_files[part.path])
    ]
    return problems or [ok("rights", "no other user can read the secrets or change the files")]


def _permission_problems(integration: Integration, part: OwnFile, file: HostFile) -> Iterator[Finding]:
    """Yield a finding if the file's owner is neither the expected one nor root, or its mode is too open.

    Group and others must have no access to a secret file, and no write access to any other.
    """
    wrong_owner = file.owner not in (part.owner, "root")
    if wrong_owner or file.mode & (0o077 if part.secret else 0o022):
        message = f"other users can {'read' if part.secret else 'change'} {part.path} ({file.owner}, {file.mode:04o})"
        commands = shell_line(t"chown {part.owner} {part.path}; chmod {part.mode:o} {part.path}")
        fix = f"on {integration.host}: {commands}"
        yield bad("rights", message, fix + ("; then change the crypto user's password" if part.secret else ""))


def access_finding(integration: Integration, inaccessible: Sequence[str]) -> Finding:
    """Report whether the service's user can open the files that it needs.

    Args:
        inaccessible: The paths that the user could not open on the host.
    """
    if not inaccessible:
        return ok("access", f"{integration.user} can open the library and its files")
    # `apply` can repair the integration's folder, and its copy of an emulated cluster's keys (`lab_folder`).
    written_by_hsmctl = inaccessible[0].startswith((integration.path(), integration.lab_folder or integration.path()))
    fix = (
        integration.command("apply")
        if written_by_hsmctl
        else f"check the permissions on {integration.host}: " + shell_line(t"namei -l {inaccessible[0]}")
    )
    more = f" and {pluralize(len(inaccessible) - 1, 'other file')}" if inaccessible[1:] else ""
    return bad("access", f"the service's user {integration.user} cannot open {inaccessible[0]}{more}", fix)


def service_finding(integration: Integration, state: ServiceState) -> Finding:
    """Check that the service is running and has loaded the HSM library.

    One process with the library is enough. `has_module` is None for a process whose libraries could not be read, which
    makes the result unknown. A missing library is bad for a web server, and only a warning for other programs.
    """
    unit = integration.unit
    fix = integration.command("apply")
    loaded = {process.has_module for process in state.processes}
    if not loaded:
        return bad("service", f"{unit} is not running", fix)
    if True in loaded:
        if state.outdated:
            return warn("service", f"{unit} needs a restart: its PIN or environment has changed since it started", fix)
        return ok("service", f"{unit} is running and has loaded {integration.module}")
    if None in loaded:
        return unknown("service", f"{unit} is running; the host does not show which libraries it has loaded")
    message = (
        f"{unit} has not loaded {integration.module}; it needs a restart, because a reload keeps the old environment"
    )
    return (bad if integration.product in SERVERS else warn)("service", message, fix)


def connections_of(state: ServiceState) -> int:
    """Return how many connections to the cluster the service can open, at one for each process.

    That is the number of running processes, or the number that the configuration allows if it is higher: one main
    process and the workers. `state.limits` has the server's settings by their names in lower case.
    """
    limits = state.limits
    threads_per_process = limits.get(
        "threadsperchild", 25 if any(process.threads > 1 for process in state.processes) else 1
    )
    apache_processes = limits.get("serverlimit", limits.get("maxrequestworkers", 0) // max(1, threads_per_process))
    return max(len(state.processes), 1 + max(limits.get("worker_processes", 0), apache_processes))


def limit_findings(state: ServiceState, other_connections: int = 0, *, has_all: bool = True) -> Iterator[Finding]:
    """Check the service against the cluster's limit on connections and a process's limit on sessions.

    Args:
        other_connections: The connections of the cluster's other integrations.
        has_all: Whether those include every other integration; if not, the finding says so.
    """
    connections = connections_of(state)
    fix = "configure fewer worker processes"
    others_note = f", and {other_connections:,} of other integrations" if other_connections else ""
    message = (
        f"{pluralize(connections, 'connection')} of running or configured processes{others_note}; "
        f"the limit is {CONNECTIONS}"
    )
    if not has_all:
        message += " (integrations outside this check are not counted)"
    if connections + other_connections > CONNECTIONS:
        yield bad("workers", message, fix)
    elif 2 * connections + other_connections > CONNECTIONS:
        yield warn("workers", f"{message}, and during a reload old and new workers are connected", fix)
    else:
        yield ok("workers", message)
    configured_threads = (state.limits.get(name, 1) for name in ("threadsperchild", "nbthread", "maxthreads"))
    threads = max(*configured_threads, *(process.threads for process in state.processes))
    message = (
        f"{pluralize(threads, 'thread')} running or configured in one process, which can have {SESSIONS:,} sessions"
    )
    yield bad("sessions", message, "configure fewer threads") if threads > SESSIONS else ok("sessions", message)


def selinux_findings(integration: Integration, software: HostSoftware) -> Iterator[Finding]:
    """Yield a warning if SELinux may prevent the server from connecting to the HSMs."""
    boolean = _SELINUX_BOOLEANS.get(integration.product)
    if integration.on_cloudhsm and boolean in software.selinux_off:
        says = f"SELinux is enforcing and {boolean} is off, so port 2223 is blocked unless a custom policy allows it"
        yield warn("SELinux", says, f"on {integration.host}: setsebool -P {boolean} on")
