"""Runs a change as a script would that has prepared nothing, and then gives it what an answer asks for."""

import re
from dataclasses import replace

import click
from support.changes.scenes import run
from support.command_run import Ran
from support.host.memory_clients import ADMIN_PASSWORD
from support.world import World

from hsmctl.base.secret import Source, SourceKind
from hsmctl.cli.session import Session

_OMITTED = re.compile(r" --(confirm|sink|now|allow-[a-z-]+) \S+| --save")
_TYPED = Source(SourceKind.PROMPT)
_NEW_PASSWORD = "Another7Password"


class UnattendedJob:
    """A command line without its confirmation, overrides and places of passwords. No password is stored."""

    def __init__(self, world: World, line: str) -> None:
        self._world = world
        self._line = _OMITTED.sub("", line)
        self._stored: dict[str, Source] = {}
        """By the last parts of their setting, such as `passwords.admin`."""
        (world.folder / "lab/secrets").mkdir(parents=True, exist_ok=True)  # where a lab keeps new passwords

    def run(self) -> Ran:
        return run(self._world, self._line, self)

    def watch(self, connection) -> None:
        """Give the connection the stored passwords, and the prompts of the command line."""
        context = connection.context
        passwords = {key.removeprefix("passwords."): at for key, at in self._stored.items() if "passwords." in key}
        tokens = tuple(
            replace(token, password=self._stored.get(f"tokens.{token.name}.password")) for token in context.tokens
        )
        context = replace(context, password=self._stored.get("password", _TYPED), passwords=passwords, tokens=tokens)
        connection.settings = replace(connection.settings, context=context)
        connection.ask = click.get_current_context().find_object(Session).ask

    def give(self, answer: str) -> None:
        """Add the options and store the passwords that the answer names."""
        for confirmation in re.findall(r"add (--confirm \S+)", answer):
            self._line += f" {confirmation}"
        for override in {*re.findall(r"(--now|--allow-[a-z-]+) REASON", answer)}:
            self._line += f" {override} test"
        if "--sink is missing" in answer:
            self._line += " --sink file:admin --second-sink file:admin2"
        new_users = re.findall(r"new password of (\w+)", answer)
        for key in re.findall(r"((?:tokens\.\w+\.)?password|passwords\.\w+) secretsmanager:NAME", answer):
            file = self._world.folder / key
            file.touch(0o600)
            file.write_text(_NEW_PASSWORD if key.removeprefix("passwords.") in new_users else ADMIN_PASSWORD)
            self._stored[key] = Source(SourceKind.FILE, (str(file),))
