"""Key commands with the real agent on SoftHSM, over OpenSSH's server and behind `exec`."""

import ast
import fcntl
import os
import shutil
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import pytest
from support.forked_runs import data, hsmctl, own_folder
from support.host.relay import Relay
from support.host.sshd import prepared, public, running
from support.judges import verify_signature
from support.token.old_python import old_python
from support.token.softhsm_token import MODULE, PASSWORD, USER, make_token

from hsmctl import agent
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.ssh_config import SshAddress
from hsmctl.token.io.address import ModuleAddress, RemoteAddress
from hsmctl.token.io.remote_agent import MODULES, PACKAGE_MODULES, open_remote

NAME = f"python3.{sys.version_info.minor}"
PACKAGES = Path(f"host/.local/share/hsmctl/packages-{NAME}-{os.uname().machine}")
OWN_ENVIRONMENT = dict(os.environ)
LOSES_AN_ANSWER = """
import os, subprocess, threading
shell = subprocess.Popen("sh", stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
changing = threading.Event()
def send():
    while data := os.read(0, 1 << 20):
        if os.path.exists("break") and b'"op":"%s"' % open("break", "rb").read() in data:
            os.remove("break")
            changing.set()
        shell.stdin.write(data)
    shell.stdin.close()
threading.Thread(target=send, daemon=True).start()
while (data := shell.stdout.read(65536)) and not changing.is_set():
    os.write(1, data)
"""
"""An `exec` command that ends instead of passing on the answer to the request that the file `break` names."""


@pytest.fixture
def relay():
    with own_folder() as folder, running(prepared(folder / "host")) as server, closing(Relay(server.port)) as relay:
        server.port = relay.port
        server.trust(public(server.host_key))
        Path("ssh_config").write_text(server.client_config("app1"))
        Path("pin").touch(0o600)
        Path("pin").write_text(PASSWORD)
        Path("message").write_text("release")
        make_token(folder / "token")
        configure()
        os.environ["HSMCTL_CONTEXT"] = "desk"
        yield relay


def configure(python=sys.executable, way='host = "app1"'):
    Path("config.toml").write_text(f"""
        [context.desk]
        ssh_config = "ssh_config"
        [[context.desk.clients]]
        name = "app1"
        {way}
        {f'python = "{python}"' if python else ""}
        [[context.desk.tokens]]
        name = "far"
        host = "app1"
        module = "{MODULE}"
        environment = {{ SOFTHSM2_CONF = "{Path.cwd()}/token/softhsm2.conf" }}
        user = "{USER}"
        password = {{ file = "pin" }}
    """)


def python_without_packages():
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", "host/bare"], check=True)
    return "~/bare/bin/python3"


def test_a_key_is_generated_and_signs_with_one_connection_for_each_command(relay):
    files_before = set(Path("host").rglob("*"))
    hsmctl("key generate rsa --label signer --for sign")
    hsmctl("key sign signer message --algorithm rsa-pkcs --out signature")
    hsmctl("key export signer --out signer.pem")
    verify_signature("message", "signature", "signer.pem")
    assert relay.connections == 3
    assert set(Path("host").rglob("*")) == files_before


def test_without_the_package_keys_are_listed_and_the_error_says_how_to_install_it(relay):
    hsmctl("key generate generic --label mac")
    configure(python_without_packages())
    hsmctl("key list", says="mac")
    hsmctl("key show mac", says="mac")
    hsmctl("token list", says="SoftHSM")
    hsmctl("token show", says="AES_KEY_GEN")
    refusal = hsmctl("key generate aes --label new", (2,), "does not have the package python-pkcs11").err
    assert "hsmctl client fix app1 --packages-only" in refusal
    hsmctl("client check", (1,), "hsmctl client fix app1 --packages-only")
    hsmctl("client fix app1 --wheels token", (5,), "lacks python-pkcs11 0.10.1")
    assert "may have been" not in refusal
    assert not Path("host/.local").exists()

    installed = Path(sys.prefix, "lib", NAME, "site-packages")
    PACKAGES.mkdir(parents=True)
    for package in ("pkcs11", "asn1crypto"):
        (PACKAGES / package).symlink_to(installed / package)
    (PACKAGES / "python_pkcs11-0.7.0.dist-info").mkdir()
    hsmctl("key mac mac message --out out", (2,), "has python-pkcs11 0.7.0, and hsmctl needs 0.10")
    (PACKAGES / "python_pkcs11-0.7.0.dist-info").rename(PACKAGES / "python_pkcs11-0.10.1.dist-info")
    hsmctl("key mac mac message --out out")


@pytest.mark.slow
@pytest.mark.parametrize("version", ["3.9", "3.10"])
def test_a_stock_python_encrypts_after_the_printed_command_has_installed_the_packages(relay, version):
    configure(old_python(version))
    hsmctl("key list")
    printed = hsmctl("key generate aes --label new", (2,)).err.rpartition("hsmctl ")[2]
    subprocess.run(
        [sys.executable, "-m", "hsmctl", *printed.split()],
        env={**OWN_ENVIRONMENT, **{name: value for name, value in os.environ.items() if name.startswith("HSMCTL_")}},
        check=True,
    )  # with the settings of pip
    hsmctl("client check", says="ready for key operations")
    hsmctl("client fix app1", (5,), "nothing to change")
    hsmctl("key generate aes --label new --for data")
    os.truncate("message", 3_000_000)
    hsmctl("key encrypt new message --algorithm aes-ctr --out encrypted")
    hsmctl("key decrypt new encrypted --algorithm aes-ctr --out plain")
    assert Path("plain").read_bytes() == Path("message").read_bytes()


def test_the_python_that_has_the_package_is_chosen(relay):
    python_without_packages()
    other = Path("host/bare/bin/python3.10")
    other.write_text(f'#!/bin/sh\nexec {sys.executable} "$@"\n')
    other.chmod(0o700)
    configure("", f'exec = ["env", "PATH={other.parent.absolute()}:/usr/bin:/bin"]')
    hsmctl("key generate aes --label new", says="new")


def test_a_change_whose_answer_is_lost_is_looked_at_before_it_is_repeated(relay):
    Path("loses.py").write_text(LOSES_AN_ANSWER)
    configure(way=f'exec = ["{sys.executable}", "-S", "{Path.cwd()}/loses.py"]')
    Path("break").write_text("generate")
    hsmctl("key generate aes --label once", (3,), "may have been created")
    hsmctl("key generate aes --label once", (5,), "already in use")
    Path("break").write_text("destroy")
    hsmctl("key delete once --now test --confirm far", (3,), "the change may have been made")
    Path("break").write_text("destroy")
    hsmctl(f"operation resume {hsmctl('operation list -o name').out.strip()} --confirm far")
    assert Path("break").exists()
    assert data("key list", "keys") == []


def test_an_agent_that_hangs_ends_when_its_connection_breaks(relay):
    library = Path(shutil.copy(MODULE, "library.so")).absolute()
    module = ModuleAddress(str(library), {}, {"SOFTHSM2_CONF": f"{Path.cwd()}/token/softhsm2.conf"})
    hosts = HostConnections({"app1": SshAddress(host="app1")}, Path("ssh_config").absolute())
    deadline = time.monotonic() + 30
    with library.open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with closing(open_remote(RemoteAddress("app1", module), hosts.remote, deadline + 60)):
            while not is_awaited(library):
                assert time.monotonic() < deadline, "no agent has started"
            relay.cut()
            while is_awaited(library):
                assert time.monotonic() < deadline, "the agent stayed behind"


def is_awaited(locked_file):
    time.sleep(0.05)
    locks = Path("/proc/locks").read_text().splitlines()
    return any("->" in line and f":{locked_file.stat().st_ino} " in line for line in locks)


def test_the_agent_keeps_to_the_grammar_of_python_3_9():
    folder = Path(agent.__file__).parent
    for name in (*MODULES, *PACKAGE_MODULES):
        ast.parse((folder / f"{name}.py").read_text(), feature_version=(3, 9))
