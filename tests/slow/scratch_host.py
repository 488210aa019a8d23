"""Tests that configure real servers run on a throw-away copy of this machine, made by the program `scratch-host`."""

import os
import re
import shlex
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import wraps
from pathlib import Path

from support.forked_runs import ANY, hsmctl, own_lab, require, shell
from support.unavailable import Unavailable

PROGRAM = Path(__file__).with_name("scratch-host")
_SECONDS = 3600
"""The time limit of a whole test; each of its commands has its own."""


def on_scratch_host(test: Callable[..., None]) -> Callable[..., None]:
    """Run a test in a second pytest on a scratch host; with systemd if its parameter `init` says so."""

    @wraps(test)
    def moved(**parameters: object) -> None:
        if "SCRATCH_HOST" in os.environ:
            test(**parameters)
            return
        _require_namespaces()
        host = [str(PROGRAM)]
        if parameters.get("init") == "systemd":
            require("systemctl", "systemd")
            host.append("--systemd")
        name = os.environ["PYTEST_CURRENT_TEST"].removesuffix(" (call)")
        options = ["-q", "-rs", "-m", "slow", "-p", "no:cacheprovider", f"--seed={parameters.get('seed', 0)}"]
        temporary_folders = ["TMPDIR=/run", "PYTEST_DEBUG_TEMPROOT=/run"]  # with systemd, there is no /dev/shm
        command = shlex.join([*host, "env", *temporary_folders, sys.executable, "-m", "pytest", *options, name])
        report = shell(f"cd {shlex.quote(str(PROGRAM.parents[2]))} && {command}", seconds=_SECONDS).stdout
        if skipped := re.search(r"(?m)^SKIPPED \[1\] \S+ (.+)", report):
            raise Unavailable(skipped[1])
        assert "1 passed" in report, report

    return moved


def _require_namespaces() -> None:
    require("ip", "iproute2")
    if os.geteuid() != 0 or not succeeds("unshare --mount --net --pid --fork true"):
        raise Unavailable("a scratch host needs root, with the right to create Linux namespaces")


@contextmanager
def lab_with_ca() -> Iterator[None]:
    """A lab with a root CA and an issuing CA, and an HTTP server behind the sites.

    PKCS11_PROVIDER can name the pkcs11.so of pkcs11-provider, for which Debian 12 has no package.
    """
    assert "SCRATCH_HOST" in os.environ, "this changes the machine"
    shell("rmdir /var/lib/hsmctl", ANY)  # the removal of an integration would take an empty one of this machine along
    if provider := os.environ.get("PKCS11_PROVIDER"):
        shell(f"""cp {shlex.quote(provider)} "$(openssl version -m | cut -d'"' -f2)/pkcs11.so" """)
    os.environ["PATH"] = "/usr/sbin:/usr/bin:/sbin:/bin"
    with own_lab("--hsms 2 --zones 2 --seed-keys 0") as folder:
        folder.chmod(0o755)  # programs of other users start here
        for label in ("root", "ca"):
            hsmctl(f"key generate EC --label {label} --for ca")
        hsmctl("key selfsign root --subject CN=Root --ca --days 3650 --out root.pem")
        hsmctl("key csr ca --subject CN=Issuing --out ca.csr")
        hsmctl("key issue root ca.csr --for ca --ca-cert root.pem --out ca.pem")
        shell("mkdir site; echo upstream > site/index.html")
        shell("python -m http.server -b 127.0.0.1 -d site 8000 >/dev/null 2>&1 &")
        yield


def libraries() -> list[str]:
    """The installed libraries through which OpenSSL can use a token."""
    if provider_is_installed():
        return ["pkcs11-engine", "pkcs11-provider"]
    return ["pkcs11-engine"]


def provider_is_installed() -> bool:
    return any(Path("/usr/lib").glob("*/ossl-modules/pkcs11.so"))


def succeeds(line: str) -> bool:
    return not shell(f"({line}) >/dev/null 2>&1", ANY).returncode
