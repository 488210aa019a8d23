"""Full TLS 1.3 handshakes of one NGINX worker: with a key of the lab, against a key file.

    scripts/bench handshakes [FILE]      as root; FILE is the pkcs11.so of pkcs11-provider, if it is not installed

The rate is per second of the worker's processor time, so neither the client nor other work on the machine counts.
Beside it stands the time of a signature alone, in SoftHSM and in OpenSSL.
"""

import os
import socket
import ssl
import statistics
import sys
import time
from pathlib import Path

from measuring import ROOT

sys.path += [str(ROOT / "tests")]
from slow.scratch_host import PROGRAM, lab_with_ca, libraries
from support.forked_runs import hsmctl, shell

from hsmctl.lab.hsm.softhsm import module_path

KEYS = {"rsa": ("rsa:2048", "rsa2048"), "ec": ("ec -pkeyopt ec_paramgen_curve:P-256", "ecdsap256")}
WITH_FILE = """pid /run/file.pid; events {} http { server { listen 127.0.0.1:9443 ssl; ssl_protocols TLSv1.3;
ssl_ecdh_curve X25519; ssl_certificate /run/file.crt; ssl_certificate_key /run/file.key; } }"""
ROUNDS, COUNT = 5, 200


def main() -> None:
    if "SCRATCH_HOST" not in os.environ:
        provider = {"PKCS11_PROVIDER": os.path.realpath(sys.argv[1])} if sys.argv[1:] else {}
        os.execve(PROGRAM, [PROGRAM, sys.executable, "-u", __file__], os.environ | provider | {"TMPDIR": "/run"})  # noqa: S606
    with lab_with_ca():
        measure()


def measure() -> None:
    shell("sed -i 's/^worker_processes auto/worker_processes 1/' /etc/nginx/nginx.conf")
    Path("/run/file.conf").write_text(WITH_FILE)
    # Both servers agree on the same group, whatever the system's OpenSSL prefers.
    Path("/etc/nginx/conf.d/group.conf").write_text("ssl_ecdh_curve X25519;")
    for kind, (new_key, speed) in KEYS.items():
        shell(
            f"openssl req -x509 -newkey {new_key} -nodes -subj /CN=localhost -keyout /run/file.key -out /run/file.crt"
        )
        shell("nginx -c /run/file.conf 2>/dev/null")
        for library in libraries():
            compare(kind, library)
        in_openssl = 1e3 / float(shell(f"openssl speed -mr -seconds 1 {speed}").stdout.split(":")[-2])
        print(f"{kind}: a signature takes {in_softhsm(kind) * 1e3:.2f} ms in SoftHSM, {in_openssl:.2f} ms in OpenSSL")
        shell("nginx -c /run/file.conf -s stop")


def compare(kind: str, library: str) -> None:
    site = "--product nginx --server-name localhost --listen 127.0.0.1:8443 --self-signed --crypto-user ops_cu"
    hsmctl(f"integration apply web {site} --generate {kind} --library {library}")
    pairs = [(handshake("nginx", 8443), handshake("file", 9443)) for _ in range(ROUNDS)]
    lab, file = (statistics.median(column) for column in zip(*pairs, strict=True))
    rates = f"{1 / lab:,.0f}/s ({lab * 1e3:.2f} ms), key file {1 / file:,.0f}/s ({file * 1e3:.2f} ms)"
    print(f"{kind} with {library}: {rates}, ratio {file / lab:.2f}")


def handshake(server: str, port: int) -> float:
    """Processor seconds of the worker for one handshake."""
    worker = Path("/proc") / shell(f"pgrep -n -P $(cat /run/{server}.pid)").stdout.strip() / "schedstat"
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    before = int(worker.read_text().split()[0])
    for _ in range(COUNT):
        client.wrap_socket(socket.create_connection(("127.0.0.1", port))).close()
    return (int(worker.read_text().split()[0]) - before) / 1e9 / COUNT


def in_softhsm(kind: str) -> float:
    """Processor seconds for one signature with the server's copy of the key."""
    import pkcs11

    os.environ["SOFTHSM2_CONF"] = "/var/lib/hsmctl/web/softhsm2.conf"
    token = pkcs11.lib(str(module_path())).get_token(token_label="web")  # noqa: S106
    mechanism = pkcs11.Mechanism.ECDSA if kind == "ec" else pkcs11.Mechanism.RSA_PKCS
    with token.open(user_pin=Path("/var/lib/hsmctl/web/pin").read_text()) as session:
        key, before = session.get_key(pkcs11.ObjectClass.PRIVATE_KEY, label=f"web-{kind}"), time.process_time()
        for _ in range(COUNT):
            key.sign(b"h" * 32, mechanism=mechanism)
        return (time.process_time() - before) / COUNT


if __name__ == "__main__":
    main()
