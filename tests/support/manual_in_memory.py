"""Runs the examples of the manual on a `World`, with the context `prod` in a real configuration file."""

import re
import shlex
from contextlib import chdir, redirect_stderr, redirect_stdout
from dataclasses import replace
from pathlib import Path

from support.command_run import Screen
from support.host.memory_clients import ADMIN_PASSWORD
from support.shown_output import compare_output, pending_examples, replace_words
from support.world import ACCOUNT, CLUSTER, REGION, World

from hsmctl.app import root
from hsmctl.base.settings import Settings
from hsmctl.connection import Connection

_CONTEXT = f"""\
default_context = "prod"
[context.prod]
region = "{REGION}"
account_id = "{ACCOUNT}"
price_per_hour = 1.60
user = "crypto_user"
password = {{ file = "password" }}
passwords.admin = {{ file = "password" }}
clients = [
    {{ name = "app1", host = "app1", source = "10.0.0.1" }},
    {{ name = "app2", host = "app2", source = "10.0.0.2" }},
]
"""


class Reader:
    """Types commands in `folder`. Unless that has a configuration, the reader gets one, and names the cluster."""

    def __init__(self, world: World, folder: Path, cluster_name: str = "orders") -> None:
        self.world = world
        self.folder = folder
        self.replacements: dict[str, str] = {}
        """The world's words by the page's, in commands and in shown output."""
        self._config = folder / "config.toml"
        if not self._config.exists():
            self.write("password", ADMIN_PASSWORD.encode())
            self.write(self._config.name, _CONTEXT.encode())
            world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], tags={"Name": cluster_name})

    def write(self, file_name: str, content: bytes) -> None:
        """Write a file that only the reader can read."""
        (self.folder / file_name).touch(0o600)
        (self.folder / file_name).write_bytes(content)

    def follow(self, until: str | None = None) -> None:
        """Run and compare the procedure's remaining commands of hsmctl, or those before the first with this text."""
        for example in pending_examples():
            if until and until in example.line:
                return
            is_ours = example.line.startswith("hsmctl ")
            printed = self.type(example.line, example.exit_code) if is_ours else ""
            compare_output(example, printed, self.replacements)

    def type(self, line: str, exit_code: int = 0) -> str:
        """Run a command line, and confirm its plan if need be. Returns both streams as a terminal would show them."""
        _, *words = shlex.split(replace_words(line, self.replacements), comments=True)
        code, printed = self._run(words)
        if confirmation := re.search(r"hint: add (--confirm \S+)", printed):
            code, printed = self._run([*words, *confirmation[1].split()])
        assert code == exit_code, f"$ {line}\n{printed}"
        return printed

    def _run(self, words: list[str]) -> tuple[int, str]:
        state = self.folder / "state"
        variables = {"HSMCTL_CONFIG": self._config, "HSMCTL_STATE_HOME": state}

        def connect(settings: Settings, _: object) -> Connection:
            connection = self.world.hsmctl(settings.context, folder=state)
            connection.outside |= getattr(self.world, "more_outside", {})
            return connection

        screen = Screen(terminal=False, encoding="utf-8")
        with chdir(self.folder), redirect_stdout(screen), redirect_stderr(screen):
            code = root.run(words, connect, {name: str(path) for name, path in variables.items()}, age=lambda: 0.0)
        return code, screen.getvalue()
