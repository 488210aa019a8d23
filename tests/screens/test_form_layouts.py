"""What the form of each command asks, offers and passes on, without a running app."""

from __future__ import annotations

import re
from collections.abc import Iterator
from importlib import import_module

from hsmctl.app import forms
from hsmctl.app.root import MODULES
from hsmctl.cli.verb import Noun, Verb


def test_the_titles_and_labels_of_all_commands_are_english() -> None:
    misspelled = re.compile(r"[_|]|\b(?i:arn|aws|az|azs|ca|cidr|csr|hsm|hsms|iam|id|ip|kms|mac|mfa|mtls|url|vpc)\b")
    for name, module in MODULES.items():
        for path in _paths(import_module(module).noun, (name,)):
            form = forms.form(path)
            labels = [field.label for field in form.fields]
            assert len(set(labels)) == len(labels), path
            for text in (form.title, *labels):
                for word in misspelled.findall(text):
                    assert word.removesuffix("s").isupper() or word == "mTLS", (path, text)


def _paths(command: Noun | Verb | None, path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    if isinstance(command, Noun):
        for name in command.list_commands(None):
            yield from _paths(command.get_command(None, name), (*path, name))
    else:
        yield path
