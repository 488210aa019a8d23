"""Finds settings that are well-formed but would make a later command fail, such as a missing file.

`config check` lists these problems, and `editor.py` refuses a change that introduces one. No request goes to AWS or an
HSM. Each `_check_…` function yields the problems of one setting or section.
"""

import os
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import NamedTuple

from hsmctl.base.aws_profiles import aws_profiles
from hsmctl.base.command import Command, LiteralAwsCommand
from hsmctl.base.errors import HsmctlError, UsageError, reason
from hsmctl.base.loopback import EMULATOR_ENDPOINT_HINT, is_loopback
from hsmctl.base.pem import read_certificates
from hsmctl.base.private_files import is_present
from hsmctl.base.secret import Secret, Source, SourceKind, read_secret
from hsmctl.base.secret_names import name_problem
from hsmctl.base.settings import Context, ContextKind
from hsmctl.base.settings.clusters import ID_PREFIX, PLACEHOLDER, is_template
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry, TokenEntry
from hsmctl.base.settings.hints import add_login, config_set
from hsmctl.base.settings.values import did_you_mean
from hsmctl.base.shell_lines import shell_line

_REGION = re.compile(r"[a-z]{2,4}(-[a-z]+)*-(central|(north|south)?(east|west)|north|south)-\d{1,2}")
_CLUSTER = re.compile(r"cluster-[a-z0-9]+")
_AWS_ID = re.compile(r"(eni|i|sg|subnet)-[0-9a-f]{8,17}")


class SettingProblem(NamedTuple):
    """One setting that would make a later command fail."""

    key: str
    """The setting's dotted name, such as `prod.region`, without `context.`."""
    why: str
    fix: str = ""
    is_note: bool = False
    """Whether it is only a note: a file is missing that a later command will create."""
    is_outside: bool = False
    """Whether the cause may lie outside the configuration: in a file, a program or an AWS profile."""


def find_problems(context: Context, environ: Mapping[str, str] = os.environ) -> Iterator[SettingProblem]:
    """Yield the problems of all settings of a context."""
    yield from _check_aws(context, environ)
    yield from _check_passwords_and_ca(context, creates_cluster=_creates_clusters(context))
    if context.ssh_config:
        yield from _check_file("ssh_config", context.ssh_config)
    for index, root in enumerate(context.hardware_roots):
        yield from _check_file(f"hardware_roots[{index}]", root)
    for key, entry in context.cluster.items():
        yield from _check_cluster(key, entry, context)
    hosts = [client.name for client in context.clients]
    for index, token in enumerate(context.tokens):
        yield from (problem._replace(key=f"tokens[{index}].{problem.key}") for problem in _check_token(token, hosts))
    for index, client in enumerate(context.clients):
        yield from (problem._replace(key=f"clients[{index}].{problem.key}") for problem in _check_client(client))


def _creates_clusters(context: Context) -> bool:
    """Return whether the context has a setting that is only needed to create a cluster."""
    return bool(context.subnets or context.hardware_roots)


def _check_passwords_and_ca(table: Context | ClusterEntry, *, creates_cluster: bool) -> Iterator[SettingProblem]:
    """Check the password sources and the CA file of a context or of a cluster's section.

    `cluster up` writes the CA file and the password files of a new cluster. So with `creates_cluster`, a missing CA
    file is taken to mean that it has not run yet, and gives only a note.

    A path with the placeholder `{cluster}` is skipped, because the clusters are not known here.
    """
    awaits_cluster = False
    if table.customer_ca and PLACEHOLDER not in str(table.customer_ca):
        awaits_cluster = creates_cluster and not os.path.lexists(table.customer_ca)
        if awaits_cluster:
            why = f"there is no file {table.customer_ca} yet; cluster up saves the CA's certificate there"
            yield SettingProblem("customer_ca", why, is_note=True)
        else:
            yield from _check_certificate("customer_ca", table.customer_ca)
    sources = {"password": table.password, **{f"passwords.{user}": source for user, source in table.passwords.items()}}
    for key, source in sources.items():
        if awaits_cluster and source and _is_unwritten_file(source):
            why = f"there is no file {source.where[0]} yet; cluster up saves a new password there"
            yield SettingProblem(key, why, is_note=True)
        else:
            yield from _check_secret_source(key, source)


def _is_unwritten_file(source: Source) -> bool:
    """Return whether a secret's source is a file that does not exist yet, in a folder that does.

    `source.where[0]` is the path. One with `{cluster}` (`is_template`) names no single file.
    """
    if source.kind is not SourceKind.FILE or is_template(source):
        return False
    path = Path(source.where[0])
    return path.parent.is_dir() and not os.path.lexists(path)


def _check_cluster(key: str, entry: ClusterEntry, context: Context) -> Iterator[SettingProblem]:
    table = f"cluster.{key}"
    if key.startswith(ID_PREFIX) and not _CLUSTER.fullmatch(key):
        yield SettingProblem(table, f"{key!r} is not a cluster ID", Command("cluster list", cluster=None))
    elif key.startswith(ID_PREFIX) and context.clusters and key not in context.clusters:
        yield SettingProblem(
            table,
            "the context does not include this cluster",
            config_set({"clusters": key}, add=True, context=context.name),
        )
    creates_cluster = _creates_clusters(context) and not key.startswith(ID_PREFIX)
    for problem in _check_passwords_and_ca(entry, creates_cluster=creates_cluster):
        yield problem._replace(key=f"{table}.{problem.key}")


def _check_aws(context: Context, environ: Mapping[str, str]) -> Iterator[SettingProblem]:
    if context.region is not None and not context.endpoint_url and not _REGION.fullmatch(context.region):
        yield SettingProblem("region", f"{context.region!r} is not an AWS region", "write it like eu-central-1")
    if context.profile is not None and context.kind is ContextKind.AWS:
        yield from _check_profile(context.profile, environ)
    for account, entry in context.accounts.items():
        if entry.profile:
            key = f"accounts.{account}.profile"
            yield from (problem._replace(key=key) for problem in _check_profile(entry.profile, environ))
    if context.endpoint_url and context.kind is ContextKind.AWS:
        yield from _check_endpoint(context.endpoint_url, emulator=context.emulator)
    for index, cluster_id in enumerate(context.clusters):
        if not _CLUSTER.fullmatch(cluster_id):
            yield SettingProblem(
                f"clusters[{index}]", f"{cluster_id!r} is not a cluster ID", Command("cluster list", cluster=None)
            )
    for zone, subnet in context.subnets.items():
        if context.region and not zone.startswith(context.region):
            yield SettingProblem(f"subnets.{zone}", f"this AZ is not in {context.region}", f"{context.region}a")
        if not re.fullmatch(r"subnet-[0-9a-f]+", subnet):
            yield SettingProblem(f"subnets.{zone}", f"{subnet!r} is not a subnet ID", "write it like subnet-0a1b2c3d")


def _check_endpoint(url: str, *, emulator: bool) -> Iterator[SettingProblem]:
    try:
        is_local = is_loopback(url)
    except UsageError as error:
        yield SettingProblem("endpoint_url", error.why, error.hint)
        return
    if is_local and not emulator:
        yield SettingProblem("endpoint_url", "only the lab may use localhost", "use --lab, or set emulator to true")
    if emulator and not is_local:
        yield SettingProblem("endpoint_url", "emulator = true needs an endpoint on localhost", EMULATOR_ENDPOINT_HINT)


def _check_profile(name: str, environ: Mapping[str, str]) -> Iterator[SettingProblem]:
    """Check that AWS's tools can find the profile."""
    try:
        profiles = aws_profiles(environ)
    except UsageError as error:
        yield SettingProblem("profile", str(error), error.hint, is_outside=True)
        return
    if name not in profiles:
        hint = did_you_mean(name, profiles) or LiteralAwsCommand(t"configure --profile {name}")
        yield SettingProblem("profile", f"there is no AWS profile {name!r}", hint, is_outside=True)


def _check_file(key: str, path: Path) -> Iterator[SettingProblem]:
    try:
        is_file = is_present(path) and path.is_file()
    except OSError as error:
        fix = shell_line(t"ls -ld {path.parent}")
        yield SettingProblem(key, f"{path} cannot be read: {reason(error)}", fix, is_outside=True)
        return
    if not is_file:
        fix = "correct the path; relative paths start from this file's folder"
        yield SettingProblem(key, f"there is no file {path}", fix, is_outside=True)
    elif not os.access(path, os.R_OK):
        yield SettingProblem(key, f"{path} cannot be read", shell_line(t"ls -l {path}"), is_outside=True)


def _check_certificate(key: str, path: Path) -> Iterator[SettingProblem]:
    """Check that the file is readable and holds a certificate."""
    file_problems = list(_check_file(key, path))
    yield from file_problems
    try:
        if not file_problems and "BEGIN CERTIFICATE-" not in read_certificates(path):
            yield SettingProblem(key, f"{path} has no PEM certificate", shell_line(t"openssl x509 -in {path}"))
    except UsageError as error:
        yield SettingProblem(key, str(error), error.hint)


def _check_library(path: Path) -> Iterator[SettingProblem]:
    """Check that the file is readable and binary, as a shared library is. It is not loaded."""
    file_problems = list(_check_file("module", path))
    yield from file_problems
    if not file_problems:
        with path.open("rb") as stream:
            start = stream.read(64)
        if start and b"\0" not in start:
            yield SettingProblem("module", f"{path} is text, not a PKCS#11 library", "give the path of the .so file")


def _check_secret_source(key: str, source: Source | None) -> Iterator[SettingProblem]:
    """Check that the source of a secret is usable. Files are read, but nothing is prompted for or run."""
    if source is not None and source.kind is SourceKind.FILE and not is_template(source):
        try:
            read_secret(source, lambda: Secret(""))
        except HsmctlError as error:
            yield SettingProblem(key, str(error), error.hint, is_outside=True)
    if source is not None and source.kind is SourceKind.COMMAND and shutil.which(source.where[0]) is None:
        yield SettingProblem(key, f"there is no program {source.where[0]}", "correct the command", is_outside=True)
    if source is not None and source.in_aws and (why := name_problem(source)):
        yield SettingProblem(key, why, "correct the name")


def _check_token(token: TokenEntry, hosts: Iterable[str]) -> Iterator[SettingProblem]:
    if token.host and token.host not in hosts:
        yield SettingProblem(
            "host",
            f"no client is named {token.host!r}",
            did_you_mean(token.host, hosts) or add_login(token.host),
        )
    if not token.host:
        yield from _check_library(Path(token.module))
        for name, value in token.environment.items():
            if value.startswith("/") and not Path(value).exists():
                yield SettingProblem(
                    f"environment.{name}", f"there is no file {value}", "correct the path", is_outside=True
                )
    if token.user and not token.cluster and not re.search("cloudhsm|softhsm", token.module, re.IGNORECASE):
        why = f"only CloudHSM has users; this library would get the PIN {token.user}:PIN"
        yield SettingProblem("user", why, "remove user, or set cluster if the library is CloudHSM's")
    if token.cluster and not _CLUSTER.fullmatch(token.cluster):
        yield SettingProblem("cluster", f"{token.cluster!r} is not a cluster ID", Command("cluster list", cluster=None))
    if token.password and is_template(token.password) and not token.cluster:
        yield SettingProblem("password", f"it has {PLACEHOLDER}, but the token names no cluster", "set cluster")
    yield from _check_secret_source("password", token.password)


def _check_client(client: ClientEntry) -> Iterator[SettingProblem]:
    if client.source and not _is_network_source(client.source):
        why = f"{client.source!r} is not an instance, network interface, security group, subnet, address or prefix"
        yield SettingProblem("source", why, "write it like i-0a1b2c3d4e5f60718 or 10.0.1.7")
    for link_id in client.links:
        if not re.fullmatch(r"(vpn|dxvif)-[\w-]+", link_id):
            why = f"{link_id!r} is not a VPN connection or a virtual interface"
            yield SettingProblem("links", why, "write it like vpn-0a1b2c3d4e5f60718 or dxvif-fg5678gh")
    if client.links and not re.search("[.:]", client.source):
        yield SettingProblem("links", "only a client on premises has links", "set source to its address or prefix")
    if client.exec and shutil.which(client.exec[0]) is None:
        yield SettingProblem("exec", f"there is no program {client.exec[0]}", "correct the command", is_outside=True)
    if PLACEHOLDER in client.host:
        fix = "give each host an entry, and list it under clients in its cluster's section"
        yield SettingProblem("host", f"{PLACEHOLDER} is replaced only in passwords and customer_ca", fix)
    if re.search(r"\s", client.host):
        yield SettingProblem("host", f"{client.host!r} contains whitespace", "write it like app1.internal")


def _is_network_source(text: str) -> bool:
    """Return whether a client's `source` is an EC2 resource id, an IP address or a CIDR block."""
    if text.startswith(("eni-", "i-", "sg-", "subnet-")):
        return _AWS_ID.fullmatch(text) is not None
    try:
        return bool(ip_network(text, strict=False) if "/" in text else ip_address(text.partition("@")[0]))
    except ValueError:
        return False
