"""A cluster whose passwords are stored, for the tests of password changes."""

from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from support import world
from support.aws.memory_secrets import MemorySecrets
from support.command_run import Ran, hsmctl
from support.host.memory_clients import ADMIN_PASSWORD, MemoryConsole, MemoryConsoles, MemorySession

from hsmctl.base.errors import Unreachable
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.password.passwords import Passwords
from hsmctl.token.rules.replica import Replica

OTHER = "cluster-b3c4d5e6f7g"


class LosingSession(MemorySession):
    def change_password(self, *arguments):
        super().change_password(*arguments)
        raise Unreachable("user change-password", "the connection closed before the result arrived")


class GuardedConsoles(MemoryConsoles):
    """Logins pass the failed-login guard, and the answer to a change can be lost."""

    loses_answers = False

    @contextmanager
    def open(self, host, cluster_id, config=""):
        consoles = self

        class Console(MemoryConsole):
            @contextmanager
            def login(self, login, role, factor=None):
                gate = consoles.gate(Replica(name=host, cluster_id=cluster_id), login, 60)
                with gate, super().login(login, role, factor) as session:
                    pass
                yield LosingSession(consoles.cluster, login.user) if consoles.loses_answers else session

        yield Console(self.cluster, cluster_id, host)


class Vault(world.World):
    """A cluster whose passwords are all in one kind of store."""

    def __init__(self, folder: Path, kind: str) -> None:
        super().__init__(keys=())
        self.folder = folder
        self.kind = kind
        self.stored = MemorySecrets()
        self.aws.client = lambda *_: self.stored
        self.consoles = GuardedConsoles(self.consoles.cluster)
        self.hsms = self.consoles.cluster
        passwords = {user: self.source(user) for user in ("admin", "crypto_user")}
        self.context = replace(world.lab_context(), passwords=passwords)
        self.consoles.gate = self.connect().breaker.gate
        for user in passwords:
            self.storage(user).put(Secret(ADMIN_PASSWORD))

    def source(self, name: str) -> Source:
        where = {"file": (str(self.folder / name),), "keyring": ("hsm", name)}.get(self.kind, (f"/hsm/{name}",))
        return Source(SourceKind(self.kind), where)

    def sink(self, name: str) -> str:
        return f"{self.kind}:{'/'.join(self.source(name).where)}"

    def connect(self):
        return self.hsmctl(self.context, folder=self.folder)

    def storage(self, user: str, name: str = ""):
        return self.connect().use(Passwords).storage(self.sink(name or user), user)

    def run(self, line: str, code: int = 0) -> Ran:
        ran = hsmctl(self, *line.split(), context=self.context, folder=self.folder)
        assert ran.code == code, ran.out + ran.err
        return ran

    def change(self, user: str, options: str = "", code: int = 0) -> Ran:
        return self.run(f"user change-password {user} --cluster {world.CLUSTER} {options}", code)

    @property
    def operation(self):
        return self.connect().operations.all()[-1]

    def resume(self, code: int = 0) -> Ran:
        return self.run(f"operation resume {self.operation.operation_id}", code)

    def password(self, user: str) -> Secret:
        (password,) = {users[user].password for users in self.hsms.users.values()}
        return Secret(password)

    def copy(self, user: str):
        return self.storage(user).copy(self.operation.plan.steps[0].inputs["copy_suffix"])

    def add_cluster(self, **changes) -> None:
        self.plane.held[OTHER] = replace(self.plane.held[world.CLUSTER], cluster_id=OTHER, hsms=(), **changes)

    def forget_journal_after(self, kind: str, number: int) -> None:
        """Leave the journal as a process does that is killed after this record."""
        records = self.journal.written
        last = max(at for at, record in enumerate(records) if (record["kind"], record.get("number")) == (kind, number))
        del records[last + 1 :]
