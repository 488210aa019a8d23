"""A healthy cluster behind an ordinary context with a stored password, and what must make its scheduled check fail."""

from dataclasses import replace
from pathlib import Path
from tempfile import mkdtemp

from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD
from support.state.team_world import SHARED, TeamWorld
from support.world import HSMS

from hsmctl.base.errors import Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.rules.reported import ReportedKey

KEYS = tuple(
    ReportedKey(reference=f"0x{number:016x}", label=f"key-{number}", coverage="full", owners={"crypto_user": "full"})
    for number in range(5)
)


class ScheduledWorld(TeamWorld):
    FAULTS = ("lose_key", "outdate_password", "remove_secret", "stop_host")

    @classmethod
    def at(cls, folder):
        world = cls()
        world.folder = folder
        world.password = folder / "password"
        world.password.touch(0o600)
        world.password.write_text(ADMIN_PASSWORD)
        source = Source(SourceKind.FILE, (str(world.password),))
        clients = (ClientEntry(name="app1", host="app1.internal"),)
        world.context = Context(name="prod", clients=clients, user="crypto_user", password=source)
        world.consoles.cluster.keys = KEYS
        world.estate.keys = {hsm_id: [5.0] * 30 for hsm_id in HSMS}
        return world

    def share_state(self):
        """From now on, every run has an empty state folder."""
        self.context = replace(self.context, state=SHARED.state)

    def run(self, *words):
        folder = Path(mkdtemp(dir=self.folder)) if self.context.state else self.folder
        return hsmctl(self, *words, context=self.context, folder=folder)

    def lose_key(self):
        self.consoles.cluster.keys = (replace(KEYS[0], coverage="inconsistent"), *KEYS[1:])

    def outdate_password(self):
        self.password.write_text("replaced last week")

    def remove_secret(self):
        self.password.unlink()

    def stop_host(self):
        self.consoles.cluster.down["app1"] = Unreachable("app1", "timed out")
