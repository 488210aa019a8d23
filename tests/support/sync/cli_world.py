"""The faulty world behind the real adapter of cloudhsm-cli, in either mode, with something that can happen at any read.

A difference is on the HSM `SICK`, and shows only while that HSM and another are connected. Pages have three keys.
"""

import json
import shlex
from contextlib import nullcontext
from dataclasses import replace
from itertools import pairwise
from types import SimpleNamespace

from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD, MemoryConsole
from support.world import CLUSTER, HSMS
from support.world_faults import SICK, USER, healthy

from hsmctl.agent import one_hsm
from hsmctl.base.errors import Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io.cli_console import CliConsoles
from hsmctl.host.io.cli_single import LAUNCHER
from hsmctl.host.rules.reported import ReportedKey

_PROMPT = "aws-cloudhsm > "
_PAGE = 3


def application_key(number):
    return ReportedKey(reference=f"0x{number:x}", label=f"app-{number}", coverage="full")


class CliWorld:
    """Also the client host `app1`."""

    name = "app1"

    def __init__(self, folder, mode):
        self.world = healthy()
        cluster = self.world.plane.held[CLUSTER]
        self.world.plane.held[CLUSTER] = replace(cluster, subnets={hsm.zone: hsm.subnet_id for hsm in cluster.hsms})
        self.world.plane.region = cluster.region
        self.true = self.world.consoles.cluster
        self.folder = folder
        self.mode = mode
        self.first_keys = [application_key(number) for number in (10, 11, 12)]
        """The keys on the page before the faulty one."""
        self.last_keys = [application_key(13)]
        self.reads = 0
        self.before_read = {}
        """What happens before a command of cloudhsm-cli, by its number."""
        self._password = folder / "password"
        self._password.touch(0o600)
        self._password.write_text(ADMIN_PASSWORD)
        hosts = SimpleNamespace(shared=lambda *_, **__: self)
        self.world.consoles = CliConsoles(hosts, self.context.clients, lambda *_: nullcontext(), self.world.clock)
        self.world.consoles.cluster = self.true

    @property
    def context(self):
        context = self.world.context
        clients = tuple(replace(client, cli_mode=self.mode) for client in context.clients)
        password = Source(SourceKind.FILE, (str(self._password),))
        return replace(context, clients=clients, password=password, deep_allow=("*",))

    def hsmctl(self, line):
        return hsmctl(self.world, *shlex.split(line), context=self.context, folder=self.folder)

    @property
    def differs(self):
        """Whether the HSMs truly differ in anything but a password."""
        users = [{name: replace(user, password="") for name, user in held.items()} for held in self.true.users.values()]
        return bool(
            any(key.differing or key.coverage != "full" for key in self.true.keys)
            or any(first != second for first, second in pairwise(users))
            or any(holders != {*HSMS} for _, holders in self.true.anchors.values())
            or self.true.disputed
        )

    def run(self, command, stdin, _deadline):
        if LAUNCHER[2] not in command:
            servers = [{"hostname": address, "port": 2223, "enable": True} for address in self.true.addresses]
            configuration = {"clusters": [{"cluster": {"cluster_id": CLUSTER, "servers": servers}}]}
            return CommandResult(0, b"\0" + json.dumps(configuration).encode(), b"")
        lines = stdin.decode().splitlines()
        variables = lines[: lines.index("")]
        answer = self.answer(command, lines[len(variables) + 1 :], logs_in=bool(variables))
        return CommandResult(0, answer.encode(), one_hsm.CONNECTED.encode())

    def open_terminal(self, command, _deadline):
        return _Terminal(self, command)

    def close(self):
        """There is no connection to end."""

    def answer(self, command, words, *, logs_in):
        """What cloudhsm-cli prints. It reaches only one HSM if `command` has that HSM's address."""
        if event := self.before_read.get(self.reads):
            event(self)
        self.reads += 1
        isolated_ids = {hsm.hsm_id for hsm in self.world.plane.held[CLUSTER].hsms if hsm.address in command}
        connected = self.true.connected & (isolated_ids or {*HSMS})
        if self.true.down or not connected:
            raise Unreachable("cloudhsm-cli on app1", "no answer")
        users = [self.true.users[hsm_id].get(USER) for hsm_id in connected]
        if logs_in and not all(user and user.password == ADMIN_PASSWORD for user in users):
            return json.dumps({"error_code": 1, "data": "Incorrect authentication credentials."})
        return json.dumps({"error_code": 0, "data": self._data(words, connected)})

    def _data(self, words, connected):
        console = MemoryConsole(replace(self.true, connected=connected), CLUSTER, self.name)
        if words[:2] == ["key", "list"]:
            return self._page(dict(pairwise(words)), connected)
        if "list-quorum-values" in words:
            return self.true.values | dict.fromkeys(self.true.disputed if SICK in connected else (), "inconsistent")
        anchors = console.anchors()
        return {
            "hsms": [{"serial-number": hsm.serial} for hsm in console.hsms()],
            "users": list(map(_user_entry, console.users())),
            "trust_anchors": [
                {"certificate-reference": anchor.reference, "cluster-coverage": anchor.coverage} for anchor in anchors
            ],
            "tokens": [],
            "mtls-enforcement-level": "none",
        }

    def _page(self, options, connected):
        keys = [*self.first_keys, *self.true.keys, *self.last_keys]
        is_sole_copy = max(self.world.estate.keys[SICK], default=0) > 1
        holders = {SICK} if is_sole_copy else {*HSMS} - {SICK}
        keys = [key for key in keys if key.coverage == "full" or holders & connected]
        if key_filter := options.get("--filter"):
            keys = [key for key in keys if key_filter.partition("=")[2] in (key.reference, key.label)]
        start = int(options.get("--starting-token", 0))
        end = start + min(_PAGE, int(options.get("--max-items", _PAGE)))
        page = {"matched_keys": [_key_entry(key, connected) for key in keys[start:end]], "total_key_count": len(keys)}
        if end < len(keys):
            page["next_token"] = str(end)
        return page


class WorldWithTokens(CliWorld):
    """Its context also has the tokens `a` and `b`, which are not the cluster."""

    @property
    def context(self):
        context = super().context
        tokens = (TokenEntry(name=name, module="/lib/libsofthsm2.so", password=context.password) for name in "ab")
        return replace(context, tokens=tuple(tokens), kind=ContextKind.AWS, clusters=(CLUSTER,))


def _user_entry(user):
    return {
        "username": user.name,
        "role": user.role,
        "locked": user.locked,
        "mfa": [{"status": user.mfa}] if user.mfa else [],
        "quorum": [{"status": user.quorum}] if user.quorum else [],
        "cluster-coverage": user.coverage,
    }


def _key_entry(key, connected):
    attributes = {"label": key.label, "class": "secret-key", "key-type": "aes", "check-value": "0x010101"}
    attributes["extractable"] = False
    coverage = "full"
    if connected == {SICK}:
        attributes |= {name: {"check-value": "0x020202", "extractable": True}[name] for name in key.differing}
    elif SICK in connected:
        attributes |= dict.fromkeys(key.differing, "inconsistent")
        coverage = key.coverage
    info = {"cluster-coverage": coverage, "key-owners": [{"username": USER, "key-coverage": coverage}]}
    return {"key-reference": key.reference, "key-info": info, "attributes": attributes}


class _Terminal:
    def __init__(self, host, command):
        self._host = host
        self._command = command
        self._output = [f"{one_hsm.CONNECTED}\n{_PROMPT}"]

    def send(self, data):
        line = data.decode().strip()
        if line.startswith("login"):
            self._output.append("Enter password:")
        elif line != "quit":
            answer = self._host.answer(self._command, shlex.split(line), logs_in=line == ADMIN_PASSWORD)
            self._output.append(f"{answer}\n{_PROMPT}")

    def receive(self, _deadline):
        return self._output.pop(0).encode() if self._output else b""

    def close(self):
        self._output.clear()
