"""The life of a cluster, with an ordinary context on a lab whose security groups admit nobody at first."""

import json
import shlex
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass

from support.forked_runs import data, hsmctl, shell
from support.lab.rehearsal import CONTEXT, Rehearsal, rehearsal

_CLIENT_TABLE = f"[[context.{CONTEXT}.clients]]"
_CA = "--ca-key-out ca.key --ca-passphrase-file passphrase"
_PARK = "--to 0 --allow-outage night --allow-single-az night --allow-unequal test --allow-old-backup test"


@dataclass
class Life:
    """`change` runs each command that changes something; a test can interrupt it there."""

    lab: Rehearsal
    change: Callable[[str], object]
    unlisted_hosts: list[str]
    """The tables of the hosts that the context does not list yet."""

    def live(self) -> None:
        self.change(f"cluster up orders {_CA} --confirm orders")
        original = self.cluster_id("orders")
        self.cli("app1", "key generate-symmetric aes --label orders-kek --key-length-bytes 32")
        self.check("orders", "app1", "app2")

        self.list_next_host()
        self.change("client add app3")
        self.check("orders", "app1", "app2", "app3")

        self.lab.add_settings("update_clients = true")
        confirm = f"--confirm {original[-6:]}"
        for hsm in data("hsm list", "[].hsm_id"):
            self.change(f"hsm replace {hsm} {confirm}")
            self.check("orders", "app1", "app2", "app3")

        self.change(f"cluster scale {_PARK} {confirm}")
        hsmctl("status", says="parked")
        self.change("cluster scale --to 2")
        self.check("orders", "app1", "app2", "app3")

        self.list_next_host(f'[context.{CONTEXT}.cluster.copy]\nclients = ["app4"]\n')
        backup = data("backup list", "sort_by(@, &created)[-1].backup_id")
        self.change(f"cluster up copy --from-backup {backup} --confirm copy")
        self.check("copy", "app4")
        self.check("orders", "app1", "app2", "app3")

        self.change("client remove app3 --cluster orders")
        assert not self.finds_key("app3")
        self.change(f"cluster scale orders {_PARK} {confirm}")
        self.change(f"cluster delete orders {confirm}")
        assert data("cluster list", "[?state != 'deleted'].name") == ["copy"]
        self.check("copy", "app4")

    def cluster_id(self, name: str) -> str:
        return data(f"cluster show {name}", "cluster_id")

    def list_next_host(self, more: str = "") -> None:
        with self.lab.config.open("a") as config:
            config.write(f"\n{self.unlisted_hosts.pop(0)}\n{more}")

    def check(self, cluster: str, *hosts: str) -> None:
        """A new cloudhsm-cli finds the key on each host, and status has no problem with clients, keys or HSMs."""
        with ThreadPoolExecutor() as pool:
            assert dict(zip(hosts, pool.map(self.finds_key, hosts), strict=True)) == dict.fromkeys(hosts, True)
        hsmctl(f"status {cluster}")

    def finds_key(self, host: str) -> bool:
        return "orders-kek" in self.cli(host, "key list", range(256))

    def cli(self, host: str, words: str, codes: range = range(1)) -> str:
        """Run cloudhsm-cli on a host as the crypto user, without hsmctl."""
        settings = self.lab.settings
        password = (self.lab.folder / settings["password"]["file"]).read_text().strip()
        pin = f"{settings['user']}:{password}"
        script = f"CLOUDHSM_ROLE=crypto-user CLOUDHSM_PIN={shlex.quote(pin)} {self.lab.hosts[host].cli} {words}\n"
        return shell(f"ssh -F {settings['ssh_config']} {host} sh", codes, script, 120).stdout


@contextmanager
def life(change: Callable[[str], object]) -> Iterator[Life]:
    """An empty lab, and a context that lists two of its hosts."""
    with rehearsal("--empty --zones 2 --delay 0 --clients 4 --closed-groups") as lab:
        head, *tables = lab.config.read_text().split(_CLIENT_TABLE)
        host_tables = [_CLIENT_TABLE + table for table in tables]
        head = head.replace(json.dumps(lab.settings["customer_ca"]), '"customerCA.crt"')
        lab.config.write_text(head + "".join(host_tables[:2]))
        passphrase = lab.folder / "passphrase"
        passphrase.write_text("a passphrase of the CA")
        passphrase.chmod(0o600)
        yield Life(lab, change, host_tables[2:])
