"""Checks of what was read from the host: files, rights, processes and limits."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from hsmctl.base.findings import Finding
from hsmctl.base.text_format import counted, shell_word
from hsmctl.integration.rules.file_parts import FilePart, OwnFile
from hsmctl.integration.rules.finding import bad, ok, unknown, warn
from hsmctl.integration.rules.host import HostFile, HostSoftware, ServiceState, main_file
from hsmctl.integration.rules.integration import SERVERS, Integration, Product
from hsmctl.integration.rules.web_servers import CHROOT

CONNECTIONS = 900
"""Of one cluster; each process is one (user guide, limits)."""
SESSIONS = 1024
"""Of one process; each thread can use one."""
_EFFECTS = {
    "environment": "the service starts without the library's environment variables",
    "OpenSSL": "OpenSSL does not load the HSM library",
    "key reference": "the server cannot find its key",
    "env": "NGINX removes this variable from its workers",
    "ssl_engine": "NGINX cannot load keys through the engine",
}
"""What a missing part causes, by its topic or by the first word of the line."""
_BOOLEANS = {
    Product.NGINX: "httpd_can_network_connect",
    Product.APACHE: "httpd_can_network_connect",
    Product.HAPROXY: "haproxy_connect_any",
}


def file_findings(
    integration: Integration, parts: Sequence[FilePart], present: Mapping[str, HostFile]
) -> list[Finding]:
    """Whether every file has the lines that hsmctl wrote."""
    fix = integration.command("apply")
    found = [bad(part.topic, says, fix) for part in parts if (says := _difference(part, present.get(part.path)))]
    main = present.get(main_file(integration), HostFile()).content
    if integration.product is Product.HAPROXY and re.search(f"^{CHROOT}", main, re.MULTILINE):
        found.append(bad("chroot", "HAProxy's workers run in a chroot that lacks the library's files", fix))
    return found or [ok("files", f"{counted(len(parts), 'file')} with the lines that hsmctl wrote")]


def _difference(part: FilePart, file: HostFile | None) -> str:
    """What is wrong with a file, and what that causes. The lines of secret files are never quoted."""
    if file is None:
        return _with_effect(f"{part.path} is missing", part.topic)
    if isinstance(part, OwnFile) and not part.derived:
        return ""
    if isinstance(part, OwnFile) and (part.secret or part.topic == "certificate"):
        if file.content == part.content:
            return ""
        return f"{part.path} differs from what hsmctl would write"
    there = {line.strip() for line in file.content.splitlines()}
    line = next((line for line in map(str.strip, part.content.splitlines()) if line not in there), "")
    return line and _with_effect(f"{part.path} lacks '{line}'", line.split()[0], part.topic)


def _with_effect(says: str, *names: str) -> str:
    return next((f"{says}, so {_EFFECTS[name]}" for name in names if name in _EFFECTS), says)


def rights_findings(
    integration: Integration, parts: Sequence[FilePart], present: Mapping[str, HostFile]
) -> list[Finding]:
    """Whether no other user can read a secret or change a file. An ACL shows in the bits of the group."""
    own = [part for part in parts if isinstance(part, OwnFile)]
    own.append(OwnFile(path=integration.path(), topic="rights", mode=0o755))
    own.append(OwnFile(path=integration.lab_folder, topic="rights", mode=0o700, owner=integration.user))
    found = [each for part in own if part.path in present for each in _too_open(integration, part, present[part.path])]
    return found or [ok("rights", "no other user can read the secrets or change the files")]


def _too_open(integration: Integration, part: OwnFile, file: HostFile) -> Iterator[Finding]:
    foreign = file.owner not in (part.owner, "root")
    if foreign or file.mode & (0o077 if part.secret else 0o022):
        says = f"other users can {'read' if part.secret else 'change'} {part.path} ({file.owner}, {file.mode:04o})"
        path = shell_word(part.path)
        fix = f"on {integration.host}: chown {shell_word(part.owner)} {path}; chmod {part.mode:o} {path}"
        yield bad("rights", says, fix + ("; then change the crypto user's password" if part.secret else ""))


def access_finding(integration: Integration, closed: Sequence[str]) -> Finding:
    """Whether the service's user can open what it needs; `closed` are the paths that it cannot."""
    if not closed:
        return ok("access", f"{integration.user} can open the library and its files")
    ours = closed[0].startswith((integration.path(), integration.lab_folder or integration.path()))
    fix = integration.command("apply") if ours else f"check the permissions on {integration.host}: namei -l {closed[0]}"
    more = f" and {counted(len(closed) - 1, 'other file')}" if closed[1:] else ""
    return bad("access", f"the service's user {integration.user} cannot open {closed[0]}{more}", fix)


def service_finding(integration: Integration, state: ServiceState) -> Finding:
    """Whether the service runs and has loaded the library."""
    unit = integration.unit
    fix = integration.command("apply")
    loaded = {each.has_module for each in state.processes}
    if not loaded:
        return bad("service", f"{unit} is not running", fix)
    if True in loaded:
        return ok("service", f"{unit} is running and has loaded {integration.module}")
    if None in loaded:
        return unknown("service", f"{unit} is running; the host does not show which libraries it has loaded")
    says = f"{unit} has not loaded {integration.module}; it needs a restart, because a reload keeps the old environment"
    return (bad if integration.product in SERVERS else warn)("service", says, fix)


def connections_of(state: ServiceState) -> int:
    """How many processes the service has, or its configuration allows."""
    limits = state.limits
    per_process = limits.get("threadsperchild", 25 if any(each.threads > 1 for each in state.processes) else 1)
    apache = limits.get("serverlimit", limits.get("maxrequestworkers", 0) // max(1, per_process))
    return max(len(state.processes), 1 + max(limits.get("worker_processes", 0), apache))


def limit_findings(state: ServiceState, others: int = 0) -> Iterator[Finding]:
    """Whether the limits of a cluster hold; `others` is the number of processes of its other integrations."""
    own = connections_of(state)
    fix = "configure fewer worker processes"
    beside = f", and {others:,} of other integrations" if others else ""
    says = f"{counted(own, 'connection')} of running or configured processes{beside}; the limit is {CONNECTIONS}"
    if own + others > CONNECTIONS:
        yield bad("workers", says, fix)
    elif 2 * own + others > CONNECTIONS:
        yield warn("workers", f"{says}, and during a reload old and new workers are connected", fix)
    else:
        yield ok("workers", says)
    configured = (state.limits.get(name, 1) for name in ("threadsperchild", "nbthread", "maxthreads"))
    threads = max(*configured, *(each.threads for each in state.processes))
    says = f"{counted(threads, 'thread')} running or configured in one process, which can have {SESSIONS:,} sessions"
    yield bad("sessions", says, "configure fewer threads") if threads > SESSIONS else ok("sessions", says)


def selinux_findings(integration: Integration, software: HostSoftware) -> Iterator[Finding]:
    """A finding if SELinux does not let the server connect to the HSMs."""
    boolean = _BOOLEANS.get(integration.product)
    if integration.on_cloudhsm and boolean in software.selinux_off:
        says = f"SELinux is enforcing and {boolean} is off, so port 2223 is blocked unless a custom policy allows it"
        yield warn("SELinux", says, f"on {integration.host}: setsebool -P {boolean} on")
