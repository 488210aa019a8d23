"""Tests that files which people edit are read after a Windows editor has saved them."""

from collections.abc import Callable
from pathlib import Path

import pytest
from support.access.approval_files import write_bundle
from support.command_run import hsmctl
from support.world import World, customer_ca

from hsmctl.access.io.client_certificate import ClientCertificates
from hsmctl.base.errors import UsageError
from hsmctl.base.settings.editor import edit_config
from hsmctl.base.settings.loader import read
from hsmctl.cluster.io.approval_bundle import FileBundles
from hsmctl.cluster.io.cluster_ca import CustomerCas
from hsmctl.lab_client.commands.scenario import scenario_text
from hsmctl.lab_client.scenario import parse
from hsmctl.net.commands.options import read_json
from hsmctl.sync.commands.baseline_file import load_baseline


def bundle(path: Path) -> Callable[[], object]:
    write_bundle(path)
    return lambda: FileBundles().read(str(path))


def baseline(path: Path) -> Callable[[], object]:
    hsmctl(World(), "sync", "check", "--save-baseline", str(path))
    return lambda: load_baseline(path)


def anchor(path: Path) -> Callable[[], object]:
    path.write_text(customer_ca())
    return lambda: ClientCertificates().read_anchor(str(path))


def customer_certificate(path: Path) -> Callable[[], object]:
    path.write_text(customer_ca())
    return lambda: CustomerCas(path).read_local_ca()


def scenario(path: Path) -> Callable[[], object]:
    path.write_text('title = "Überlast"\n[[step]]\nsay = "two\\nlines"\n')
    return lambda: parse(scenario_text(None, path))


def snapshot(path: Path) -> Callable[[], object]:
    path.write_text('{"name": "Überlast",\n"pairs": []}\n')
    return lambda: read_json(path)


def default_context(path: Path) -> Callable[[], object]:
    path.write_text('# Überlast\n[context.prod]\nregion = "eu-central-1"\n')

    def chosen() -> object:
        with edit_config(path) as file:
            file.set_default("prod")
        return read(path)

    return chosen


KINDS = [bundle, baseline, anchor, customer_certificate, scenario, snapshot, default_context]


@pytest.mark.parametrize("kind", KINDS)
def test_a_file_in_utf_16_is_to_be_saved_as_utf_8(kind, tmp_path):
    path = tmp_path / "file"
    read = kind(path)
    path.write_bytes(path.read_text().encode("utf-16"))
    with pytest.raises(UsageError) as caught:
        read()
    assert caught.value.hint == "save the file as UTF-8"


@pytest.mark.parametrize("kind", KINDS)
def test_a_file_means_the_same_after_a_windows_editor(
    kind: Callable[[Path], Callable[[], object]], tmp_path: Path
) -> None:
    path = tmp_path / "file"
    read = kind(path)
    before = read()
    path.write_bytes(path.read_text().replace("\n", "\r\n").encode("utf-8-sig"))
    assert read() == before
