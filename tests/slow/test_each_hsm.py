"""`sync check --via each-hsm` as an ordinary user of a client host, against `--via lab-node` and other clients."""

import json
import os
import shlex
import socket
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from slow.scratch_host import on_scratch_host, succeeds
from support import fork_server
from support.forked_runs import ANY, CLIENT, data, hsmctl, own_lab, require, shell
from support.host import sshd
from support.unavailable import Unavailable

from hsmctl.agent import one_hsm

pytestmark = pytest.mark.slow

CHECK = "sync check --via each-hsm --client own"
HOME = Path("/opt/cloudhsm")


@contextmanager
def lab_with_user(options: str) -> Iterator[list[str]]:
    """A lab whose client `own` is the user alice behind an sshd with default limits; yields the ids of the HSMs.

    She can read the client's files in /opt/cloudhsm, and write none of them. Her cloudhsm-cli is no fork of root's.
    """
    with own_lab(options) as folder:
        folder.chmod(0o755)
        shell(f"""useradd -p '*' -d / alice && rm -rf {HOME} && cp -r {CLIENT} {HOME} && cd {HOME} &&
            sed -i 's|{folder / CLIENT}|{HOME}|' bin/* etc/*.cfg && chmod -R go+rX . &&
            sed -i 's|{os.environ[fork_server.VARIABLE]}|{sys.executable}|' bin/*""")
        if not succeeds(f"setpriv --reuid alice env {sys.executable} -c 'import hsmctl'"):
            raise Unavailable("other users cannot read the checkout or its Python; move both out of a private home")
        with sshd.running(sshd.prepared(folder / "sshd")) as server:
            with Path("lab/client/ssh_config").open("a") as file:
                file.write(server.client_config("own"))
            add_client("own", 'host = "own"\nuser = "alice"')
            yield hsmctl("hsm list -o name").out.split()


def add_client(name: str, lines: str) -> None:
    with Path("lab/context.toml").open("a") as file:
        file.write(f'\n[[context.lab.clients]]\nname = "{name}"\n{lines}\n')


def failed_logins() -> int:
    return sum(map(int, shell("""grep -rhoP '"failures": *\\K[0-9]+' lab/nodes/*/*.json""").stdout.split()))


def host_state() -> str:
    return shell(f"find {HOME} -type f -exec sha256sum {{}} +; cat /proc/self/mounts; ip address").stdout


@on_scratch_host
def test_32_hsms_show_what_the_lab_shows() -> None:
    with lab_with_user("--hsms 32 --azs 4 --seed-keys 1000") as hsms:
        before = host_state()
        faults = {"missing": "pin-block-004", "different": "db-kek-000", "attribute": "db-kek-008"}
        for place, (fault, key) in zip((3, 17, 31), faults.items(), strict=True):
            hsmctl(f"lab fault inject key-{fault} --hsm {hsms[place]} --key {key}")
        found = data(f"{CHECK} --timeout 14m", codes=[1])
        truth = data("sync check --via lab-node --timeout 5m", codes=[1])
        assert (found["keys"], len(found["replicas"]), len(found["differences"])) == (1254, 32, 3)
        assert found["differences"] == truth["differences"]
        assert [row["keys"] for row in found["replicas"]] == [row["keys"] for row in truth["replicas"]]
        assert found["reads"] == 1 + 32 + 3 + 1
        assert (host_state(), failed_logins()) == (before, 0)


@on_scratch_host
def test_other_clients_end_in_not_read_and_lock_nobody_out() -> None:
    with lab_with_user("--hsms 3 --seed-keys 8") as hsms:
        hsmctl(f"lab fault inject key-missing --hsm {hsms[1]} --key pin-block-004")
        hsmctl(CHECK, [1], f"missing on {hsms[1]}")
        hsmctl("status", [1], "pin-block-004")
        for reading, cause in (("fail", "Failed to connect"), ("hang", "timed out"), ("list", "lists 3 HSMs")):
            (HOME / "etc/lab.json").write_text(json.dumps({"members_missing": reading}))
            ended = hsmctl(f"{CHECK} --timeout 30s", [1], "not read")
            assert cause in ended.text
            assert "pin-block-004" in ended.out
        (HOME / "etc/lab.json").unlink()
        assert not shell("ps -u alice -o args= | grep cloudhsm", ANY).stdout
        assert failed_logins() == 0

        hsmctl(f"lab fault inject user-password --hsm {hsms[2]} --user ops_cu")
        for _ in range(6):
            hsmctl(CHECK, [1, 6], "not read")
        assert failed_logins() == 1


def test_a_dual_stack_cluster_is_read_over_ipv6_behind_exec() -> None:
    with own_lab("--empty") as folder:
        hsmctl("cluster up orders --hsms 2 --network-type DUALSTACK --confirm orders")
        client = folder / CLIENT
        transport = f'exec = ["env"]\npython = "{folder}/lab/client/usr/bin/python3"'  # it can load the lab's library
        add_client("own", f'{transport}\ncli = "{client}/bin/cloudhsm-cli"\nconfig_folder = "{client}/etc"')
        addresses = data("hsm list", "[].address6")
        shell(f"{client}/bin/configure-cli -a {addresses[0]}")
        hsmctl("client fix own")
        hsmctl("client check own", says="1 client configured")
        hsmctl("net explain --family 6", says="reach 2 HSMs")
        hsmctl("net probe --client own", says="4 of 4 paths reachable")
        hsmctl("key generate aes --label a")
        assert sorted(data(CHECK, "replicas[].address")) == sorted(addresses)


@on_scratch_host
def test_sudo_serves_where_user_namespaces_are_forbidden() -> None:
    require("sudo", "sudo")
    with lab_with_user("--hsms 2 --seed-keys 8"):
        shell("mkdir /run/jail && mount --rbind / /run/jail")  # Linux allows no user namespace after chroot
        jailed = 'exec = ["/usr/sbin/chroot", "--userspec=alice:alice", "/run/jail", "env", "PATH=/usr/bin:/bin"]'
        add_client("plain", jailed)
        add_client("sudo", f"{jailed}\nsudo = true")
        hsmctl("sync check --via each-hsm --client plain", says="clients.plain.sudo true")
        hsmctl("sync check --via each-hsm --client sudo", says="allow python3 in sudoers")
        Path("/etc/sudoers.d/alice").write_text("alice ALL=(root) NOPASSWD: /usr/bin/python3\n")
        shell(f"sed -i '1a [ $(id -un) = alice ] || exit 1' {HOME}/bin/cloudhsm-cli")
        assert data("sync check --via each-hsm --client sudo", "reads") == 3


@pytest.mark.parametrize(("address", "other"), [("10.0.1.7", "10.0.2.7"), ("fd00:1::7", "fd00:2::7")])
@on_scratch_host
def test_only_one_address_is_reached(address: str, other: str) -> None:
    shell(f"ip address add {address} dev lo nodad && ip address add {other} dev lo nodad")
    Path("/run/cli.cfg").write_text('{"clusters": [{"cluster": {}}]}')
    program = f"""import socket
print(socket.create_connection(("{address}", 2223), 20).recv(5), flush=True)
socket.create_connection(("{other}", 2223), 20)"""
    words = ["/usr/bin/python3", one_hsm.__file__, address, "/run/cli.cfg", "", "60", sys.executable, "-c", program]
    with socket.create_server(("", 2223), family=socket.AF_INET6, dualstack_ipv6=True) as server:

        def greet() -> None:
            with server.accept()[0] as peer:
                peer.sendall(b"hello")

        threading.Thread(target=greet, daemon=True).start()
        ended = shell(f"setpriv --reuid=nobody --regid=nogroup --clear-groups {shlex.join(words)}", [1])
    assert "hello" in ended.stdout, ended
    assert "Network is unreachable" in ended.stderr, ended
