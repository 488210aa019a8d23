"""Tokens of other vendors in the current folder. Each function gives the keys of its `[[context.NAME.tokens]]`."""

import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from support.forked_runs import ANY, require, shell
from support.listeners import is_listening
from support.token.softhsm_token import MODULE
from support.unavailable import Unavailable

PIN = "98765432"
type Entry = Mapping[str, str | Mapping[str, str]]


@contextmanager
def nss(folder: Path) -> Iterator[Entry]:
    require("certutil", "libnss3-tools")
    folder.mkdir()
    (folder / "pin").write_text(PIN)
    shell(f"certutil -N -d sql:{folder} -f {folder}/pin")
    module, parameters = _library("libsoftokn3.so", "libnss3"), f"configdir='sql:{folder}'"
    yield {"module": module, "label": "NSS Certificate DB", "serial": "0" * 16, "init_parameters": parameters}


@contextmanager
def p11_kit_server(folder: Path) -> Iterator[Entry]:
    """SoftHSM behind a server."""
    require("p11-kit", "p11-kit")
    (folder / "tokens").mkdir(parents=True)
    (folder / "conf").write_text(f"directories.tokendir = {folder}/tokens\n")
    configured, address = f"SOFTHSM2_CONF={folder}/conf XDG_RUNTIME_DIR={folder}", folder / "socket"
    shell(f"{configured} softhsm2-util --init-token --free --label far --so-pin {PIN} --pin {PIN}")
    with _server(
        f"env {configured} p11-kit server -f -n {address} --provider {MODULE} pkcs11:token=far",
        lambda: is_listening(address),
    ):
        environment = {"P11_KIT_SERVER_ADDRESS": f"unix:path={address}"}
        yield {"module": _library("p11-kit-client.so", "p11-kit-modules"), "label": "far", "environment": environment}


@contextmanager
def tpm2_pkcs11(folder: Path) -> Iterator[Entry]:
    """A software TPM, with the resource manager that a kernel has for a real one."""
    require("swtpm", "swtpm")
    require("tpm2-abrmd", "tpm2-abrmd libtss2-tcti-tabrmd0 libtss2-tcti-swtpm0")
    require("dbus-daemon", "dbus-daemon")
    require("tpm2_ptool", "libtpm2-pkcs11-tools")
    folder.mkdir()
    tpm, bus, tcti = folder / "tpm", folder / "bus", "tabrmd:bus_type=session"
    sockets = f"--server type=unixio,path={tpm} --ctrl type=unixio,path={tpm}.ctrl"
    on_bus = f"env DBUS_SESSION_BUS_ADDRESS=unix:path={bus}"
    with (
        _server(
            f"swtpm socket --tpm2 --tpmstate dir={folder} {sockets} --flags not-need-init,startup-clear",
            lambda: is_listening(tpm),
        ),
        _server(f"dbus-daemon --session --nofork --address unix:path={bus}", lambda: is_listening(bus)),
        _server(
            f"{on_bus} /usr/sbin/tpm2-abrmd --session --allow-root --tcti swtpm:path={tpm}",
            lambda: not shell(f"{on_bus} tpm2_getrandom --tcti {tcti} 1", ANY).returncode,
        ),
    ):
        environment = {
            "DBUS_SESSION_BUS_ADDRESS": f"unix:path={bus}",
            "TPM2_PKCS11_STORE": str(folder),
            "TPM2_PKCS11_TCTI": tcti,
            "TPM2_PKCS11_BACKEND": "esysdb",
        }
        for line in ("init", f"addtoken --pid 1 --label tpm --sopin {PIN} --userpin {PIN}"):
            shell(f"tpm2_ptool {line}", TPM2TOOLS_TCTI=tcti, **environment)
        yield {"module": _library("libtpm2_pkcs11.so", "libtpm2-pkcs11-1"), "label": "tpm", "environment": environment}


@contextmanager
def opencryptoki(_: Path) -> Iterator[Entry]:
    """The soft token. Its daemon and files have fixed paths, so this needs a scratch host, which also ends it."""
    require("pkcsslotd", "opencryptoki")
    assert "SCRATCH_HOST" in os.environ, "this changes the machine"
    Path("/etc/opencryptoki/opencryptoki.conf").write_text(
        "version opencryptoki-3.1\nslot 3\n{\nstdll = libpkcs11_sw.so\n}\n"
    )
    shell(
        "rm -f /var/lib/opencryptoki/swtok/*.DAT /var/lib/opencryptoki/swtok/MK_* /var/lib/opencryptoki/swtok/TOK_OBJ/*"
    )
    shell("mkdir -p /run/lock/opencryptoki/swtok; /usr/sbin/pkcsslotd >/dev/null 2>&1")
    module = _library("libopencryptoki.so", "opencryptoki")
    tool = f"pkcs11-tool --module {module} --slot 3 --so-pin 87654321"
    shell(f"{tool} --init-token --label soft && {tool} --login --login-type so --init-pin --new-pin {PIN}")
    yield {"module": module, "label": "soft"}


TOKENS: Mapping[str, Callable[[Path], AbstractContextManager[Entry]]] = {
    "nss": nss,
    "opencryptoki": opencryptoki,
    "tpm2-pkcs11": tpm2_pkcs11,
    "p11-kit": p11_kit_server,
}


def entry_text(context: str, name: str, entry: Entry) -> str:
    """The token in a configuration file; its `pin`, or the usual one, is written to the file `pin`."""
    (pin := Path("pin").resolve()).touch(0o600)
    keys = {"name": name, **entry, "password": {"file": str(pin)}}
    pin.write_text(str(keys.pop("pin", PIN)))
    lines = (f"{key} = {json.dumps(value, separators=(', ', ' = '))}\n" for key, value in keys.items())
    return f"\n[[context.{context}.tokens]]\n{''.join(lines)}"


def _library(file: str, package: str) -> str:
    found = [path for pattern in ("*", "*/nss", "*/pkcs11") for path in Path("/usr/lib").glob(f"{pattern}/{file}")]
    if not found:
        raise Unavailable(f"{file} is not installed (apt-get install {package})")
    return str(found[0])


@contextmanager
def _server(line: str, is_ready: Callable[[], bool]) -> Iterator[None]:
    with subprocess.Popen(line.split(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            end = time.monotonic() + 30
            while not is_ready():
                assert server.poll() is None, f"ended at once: {line}"
                assert time.monotonic() < end, f"did not start: {line}"
                time.sleep(0.02)
            yield
        finally:
            server.terminate()
