"""A host with servers in memory, and the command line over it with a real token."""

import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase

from support.key.key_token import TokenWorld
from support.token.softhsm_token import MODULE, PASSWORD, USER
from support.world import CLUSTER, World

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.secret import redact
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.integration.io.shell_host import ServiceHosts
from hsmctl.integration.rules.file_parts import OwnFile
from hsmctl.integration.rules.host import HostFile, HostSoftware, ServiceProcess, ServiceState

AWS_MODULE = "/opt/cloudhsm/lib/libcloudhsm_pkcs11.so"
BARE = {
    "/etc/nginx/nginx.conf": HostFile("user www-data;\nhttp { include conf.d/*.conf; }\n"),
    "/etc/httpd/conf/httpd.conf": HostFile("User apache\nIncludeOptional conf.d/*.conf\n"),
    "/etc/haproxy/haproxy.cfg": HostFile("global\n\tchroot /var/lib/haproxy\n\tuser haproxy\n"),
    "/etc/tomcat10/server.xml": HostFile("<Server>\n  <Service>\n  </Service>\n</Server>\n", 0o640),
    "/etc/oratab": HostFile("# comment\n+ASM:/u01/grid:N\nORCL:/u01/db:Y\n"),
    "/u01/db/lib/libclntsh.so.19.1": HostFile(),
    MODULE: HostFile("SoftHSM"),
    AWS_MODULE: HostFile("5.18"),
}
SOFTWARE = HostSoftware(
    openssl="3.2.2",
    openssl_file="/etc/pki/tls/openssl.cnf",
    haproxy="2.8.3",
    java_providers=12,
    java_compiler="17.0.2",
    files=(
        *("/usr/lib64/ossl-modules/pkcs11.so", "/usr/lib64/engines-3/pkcs11.so", "/opt/cloudhsm/java/cloudhsm-5.jar"),
        *("/opt/cloudhsm/lib/libcloudhsm_openssl_provider.so", "/opt/cloudhsm/lib/libcloudhsm_openssl_engine.so"),
    ),
)


class MemoryFiles(dict):
    """Stands in for `ServiceFiles`."""

    has_new_pin = False
    """Whether a PIN was written since the server started."""

    def find(self, folder, pattern):
        return [path for path in self if fnmatchcase(path, f"{folder}/{pattern}")]

    def read(self, paths, *, dangling=False):
        found = {path: self[path] for path in paths if path in self}
        return {path: file for path, file in found.items() if dangling or not getattr(file, "dangling", False)}

    def write(self, changes):
        for path, change in changes.items():
            self.has_new_pin |= path.endswith("/pin")
            if change is None:
                del self[path]
            elif isinstance(change, OwnFile):
                self[path] = HostFile(self.get(change.copy_of, change).content, change.mode, change.owner)
            else:
                self[path] = replace(self.get(path, HostFile()), content=change.content)

    def save(self, paths, folder):
        self[folder] = self.read(paths)

    def restore(self, paths, folder):
        for path in paths:
            self.pop(path, None)
        self.update({path: file for path, file in self[folder].items() if path in paths})

    def discard(self, folders, if_empty):
        for folder in folders:
            for path in (folder, *self.find(folder, "*")):
                self.pop(path, None)


@dataclass
class MemoryServiceHost:
    """Stands in for `ServiceHosts` and its one host, whose server reads its certificates when it starts."""

    files: MemoryFiles = field(default_factory=lambda: MemoryFiles(BARE))
    state: ServiceState = field(
        default_factory=lambda: ServiceState(known=True, processes=(ServiceProcess(1, has_module=False),))
    )
    ran: list[str] = field(default_factory=list)
    refuses: str = ""
    """The command that fails once, or `handshake`."""
    complaint: str = "it says no"
    connections: int = 1_000
    """How many more it accepts."""
    served: str = ""
    closed: tuple[str, ...] = ()
    open_ports: tuple[tuple[str, int], ...] = ()

    def names(self):
        return ("app1",)

    @contextmanager
    def open(self, name) -> Iterator[MemoryServiceHost]:
        if not self.connections:
            raise Unreachable(f"no answer from {name}", "the connection ended", "try again")
        self.connections -= 1
        yield self

    def check_root(self):
        """It always is."""

    def sockets(self):
        return self.open_ports

    def software(self):
        return SOFTWARE

    def service(self, integration):
        if not integration.unit:
            return ServiceState()
        return replace(self.state, outdated=self.files.has_new_pin)

    def run(self, command):
        self.ran.append(command.says)
        if command.says == self.refuses:
            self.refuses = ""
            raise Conflict(f"{command.says} failed on app1", redact(self.complaint))
        if "restart" in command.words:
            self.files.has_new_pin = False
        if {"restart", "reload"} & set(command.words):
            self.served = "".join(file.content for path, file in self.files.items() if path.endswith(".crt"))
            self.state = replace(self.state, processes=(ServiceProcess(1, has_module=True),))

    def inaccessible_paths(self, user, files, folder=""):
        return self.closed

    def handshakes(self, integration):
        if self.refuses == "handshake":
            raise Conflict("the TLS handshake failed on app1", "internal error")
        return self.served

    def key_files(self, folders):
        return {}


class ServiceWorld(TokenWorld):
    """AWS, the clock, the journal and the host are in memory; the token is real and outlasts `reset`."""

    def __init__(self, folder) -> None:
        super().__init__(folder, ("alpha",))
        self._alone = self.context
        self.reset()

    def reset(self) -> None:
        World.__init__(self)
        self.host, self.context = MemoryServiceHost(), self._alone

    def as_cloudhsm(self) -> None:
        """Let the token stand for the cluster, whose cloudhsm-cli reports the keys of the token on every HSM."""
        self.context = replace(self.context, tokens=(replace(self.context.tokens[0], cluster=CLUSTER),))
        self.clients.components = ("cli", "pkcs11", "dyn", "openssl-provider", "jce")
        cluster = self.consoles.cluster
        for users in cluster.users.values():
            users[USER] = replace(users["crypto_user"], password=PASSWORD)
        cluster.keys = tuple(_reported(*key.identity) for key in self.real["alpha"].inventory().keys)

    def hsmctl(self, context=None, **named):
        connection = World.hsmctl(self, context or self.context, **named)
        connection.tokens = self.real
        connection.outside[ServiceHosts] = self.host
        return connection

    def do(self, line: str, code: int = 0):
        ran = self.run(*shlex.split(line))
        assert ran.code == code, ran.out + ran.err
        return ran

    def problems(self) -> dict[str, str]:
        """What a check does not find right, as `level: text` by the name of the check."""
        (checked,) = self.run("integration", "check", "-o", "json").document["data"]
        return {f["what"]: f"{f['level']}: {f['says']}" for f in reversed(checked["findings"]) if f["level"] != "ok"}


def _reported(object_class, key_id, label) -> ReportedKey:
    attributes = {"class": object_class, "id": f"0x{key_id.hex()}", "label": label.decode()}
    return ReportedKey(reference=f"0x{key_id.hex()}", coverage="full", attributes=attributes)
