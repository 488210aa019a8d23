"""The shell scripts, run on this machine in a temporary folder."""

import getpass
import os
import socket
import time

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from hsmctl.base.errors import Conflict
from hsmctl.base.secret import Secret
from hsmctl.host.io.client_hosts import LocalHost
from hsmctl.integration.io.shell import HostShell
from hsmctl.integration.io.shell_host import _SERVICE_SCRIPT, ServiceHost
from hsmctl.integration.rules.file_parts import EditedFile, OwnFile
from hsmctl.integration.rules.files import parts_of
from hsmctl.integration.rules.host import HostFile
from hsmctl.integration.rules.host_commands import HostCommand
from hsmctl.integration.rules.integration import HsmLibrary, Integration, Product
from hsmctl.lab.client.reference_pem import reference_pem

HOST = ServiceHost(HostShell(LocalHost()), "/nowhere")
ME = getpass.getuser()
ODD = "a\"b'c$d`e\\f #%;"
WEB = Integration(name="web", host="local", product=Product.NGINX, library=HsmLibrary.CLOUDHSM_ENGINE)


def test_files_are_written_through_links_with_their_modes_and_put_back(tmp_path) -> None:
    (tmp_path / "real").write_bytes(b"old \xfc")
    (tmp_path / "real").chmod(0o640)
    (tmp_path / "link").symlink_to("real")
    (tmp_path / "gone").write_text("kept")
    link, gone, new = paths = [str(tmp_path / name) for name in ("link", "gone", f"new/{ODD}")]
    before = HOST.files.read(paths)
    HOST.files.save(paths, f"{tmp_path}/saved")
    own = OwnFile(path=new, topic="PIN", content=ODD, mode=0o400, owner=ME)
    HOST.files.write({link: EditedFile("new \udcfc"), gone: None, new: own})
    assert HOST.files.read(paths) == {link: HostFile("new \udcfc", 0o640, ME), new: HostFile(ODD, 0o400, ME)}
    HOST.files.restore(["", gone, ""], f"{tmp_path}/saved")
    assert [file.content for file in HOST.files.read(paths).values()] == ["new \udcfc", "kept", ODD]
    for _ in range(2):
        HOST.files.restore(paths, f"{tmp_path}/saved")
        HOST.files.discard([f"{tmp_path}/saved"], [f"{tmp_path}/new", str(tmp_path)])
    assert HOST.files.read(paths) == before
    assert sorted(path.name for path in tmp_path.iterdir() if not path.is_symlink()) == ["gone", "real"]


def test_a_link_to_nothing_is_seen_and_outlasts_a_rollback(tmp_path) -> None:
    (link := tmp_path / "link").symlink_to("nothing")
    paths = [str(link), f"{tmp_path}/missing"]
    assert HOST.files.read(paths) == {}
    assert HOST.files.read(paths, dangling=True) == {str(link): HostFile(dangling=True)}
    HOST.files.save(paths, f"{tmp_path}/saved")
    HOST.files.restore(paths, f"{tmp_path}/saved")
    assert link.is_symlink()


@pytest.mark.parametrize(("age", "outdated"), [(-60, True), (10 * 86_400, False)])
def test_a_pin_is_compared_with_the_start_of_the_service(tmp_path, age, outdated) -> None:
    (tmp_path / "pin").touch()
    os.utime(tmp_path / "pin", (0, time.time() - age))
    (tmp_path / "pid").write_text(str(os.getpid()))
    service = f"cd {tmp_path}; systemctl() {{ cat pid; }}; pid_file=pid; start_files='missing pin'"
    assert ("outdated" in HOST.shell.run("looking", service, _SERVICE_SCRIPT)) is outdated


def test_if_one_file_cannot_be_written_none_is(tmp_path) -> None:
    (tmp_path / "first").write_text("old")
    with pytest.raises(Conflict, match="writing files failed"):
        HOST.files.write({f"{tmp_path}/first": EditedFile("new"), f"{tmp_path}/first/second": EditedFile("new")})
    assert [path.read_text() for path in tmp_path.iterdir()] == ["old"]


def test_any_pin_reaches_the_program_and_is_hidden_in_its_error(tmp_path) -> None:
    pin = Secret(ODD)
    (part,) = [each for each in parts_of(WEB, pin.reveal()) if each.path == WEB.path("environment")]
    (tmp_path / "environment").write_text(part.content)
    script = f'. {tmp_path}/environment; printf "(%s)" "$CLOUDHSM_PIN"; false'
    with pytest.raises(Conflict, match=r"test failed on local: \(•••\)$"):
        HOST.run(HostCommand("test", ("sh", "-c", script)))


def test_a_key_file_is_found_and_a_reference_to_the_same_key_is_not(tmp_path) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (tmp_path / "old key").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    (tmp_path / "reference").write_bytes(reference_pem(public, "0x2a"))
    assert HOST.key_files([str(tmp_path), "/nowhere"]) == {f"{tmp_path}/old key": public.decode()}


def test_a_pattern_has_only_wildcards(tmp_path) -> None:
    for name in (f"{ODD}1", f"{ODD}x"):
        (tmp_path / name).touch()
    assert HOST.files.find(str(tmp_path), f"?{ODD[1:]}[0-9]") == [f"{tmp_path}/{ODD}1"]


def test_an_open_port_is_found() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert server.getsockname() in HOST.sockets()


def test_limits_are_read_without_comments(tmp_path) -> None:
    (tmp_path / "a.conf").write_text(
        "worker_processes 12;\n# worker_processes 999;\n  ServerLimit\t9\nServerLimit 16\n"
    )
    (tmp_path / "server.xml").write_text('<!--\n<A maxThreads="999"/>\n--><B\n maxThreads="300"/>')
    state = HOST.service(Integration(name="a", host="local", product=Product.TOMCAT, unit="none", home=str(tmp_path)))
    assert (state.processes, state.limits) == ((), {"worker_processes": 12, "serverlimit": 16, "maxthreads": 300})
