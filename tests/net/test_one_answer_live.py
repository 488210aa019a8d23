"""The commands and the screens agree with the application's own connection, on every kind of host."""

import json
import re
import shlex
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.forked_runs import data, hsmctl
from support.host import cut_session
from support.lab.rehearsal import rehearsal
from support.screens.live_screens import seen_screens

pytestmark = pytest.mark.extended

ANY = range(10)
HSM_COUNT = 2
HOSTS = ("forwarding", "no forwarding", "exec", "no Python")
OF_CLIENT = {"client-ca": ("CA", "client install-ca"), "client-stale": ("address", "client configure")}
"""The faults of a client, each with a word of its cause and with its repair."""
OF_PATH = ("net-route", "net-acl", "net-acl-replies", "net-group", "net-peering-deleted", "net-certificate")
SAMPLE = (("no forwarding", "client-ca"), ("no Python", "net-certificate"))


@pytest.fixture(scope="module")
def lab():
    with rehearsal(f"--hsms {HSM_COUNT} --delay 0 --seed-keys 2 --network peering") as started:
        yield started


def ssh(lab):
    return ["ssh", "-T", "-F", str(lab.folder / "lab/client/ssh_config"), "app1"]


@contextmanager
def host_with(lab, kind, before=()):
    """Make app1 a host of this kind. `before` are words in front of an `exec` command."""
    key = lab.folder / "lab/client/user_key.pub"
    originals = {file: file.read_text() for file in (lab.config, key)}
    command = [*before, *ssh(lab)]
    if kind == "no forwarding":
        key.write_text(f"no-port-forwarding {originals[key]}")
    if kind == "no Python":
        programs = lab.folder / "without-python"
        if not programs.exists():
            programs.mkdir()
            for program in Path("/usr/bin").iterdir():
                if not program.name.startswith("python"):
                    (programs / program.name).symlink_to(program)
        command += ["env", f"PATH={programs}"]
    if kind in ("exec", "no Python"):
        lab.config.write_text(re.sub(r"(?m)^host = .*", f"exec = {json.dumps(command)}", originals[lab.config]))
    try:
        yield
    finally:
        for file, text in originals.items():
            file.write_text(text)


def connected_hsms(lab):
    """What cloudhsm-cli reaches when an application starts it on the host."""
    line = shlex.join([lab.hosts["app1"].cli, "cluster", "hsm-info"])
    ran = subprocess.run([*ssh(lab), line], capture_output=True, text=True, check=False)
    return 0 if ran.returncode else len(json.loads(ran.stdout)["data"]["hsms"])


def assert_screens_agree(fault, *, is_served):
    """The Overview has the sign of `status`, and Network has the cause and the step of the fault."""
    overview, network = seen_screens("overview", "net")
    status = hsmctl("status", ANY)  # the UI has stored a sync check
    assert overview.headline[0] == status.text[0] or (is_served and not status.code), overview.text + status.text
    if not is_served:
        sign = re.search(r"(?m)^.  lab .*? ([▲×]) (?!.*[▲×])", status.text)[1]  # of its column NETWORK
        assert network.headline.startswith(sign), network.text + status.text
        assert f"{sign} Network" in overview.text, overview.text
        assert "✓ app1" not in overview.text + network.text
        assert overview.step, overview.text
        assert network.step, network.text
    if fault in OF_CLIENT:
        cause, repair = OF_CLIENT[fault]
        assert "CLIENT FAULT" in network.headline, network.text
        assert cause in network.text.partition("Cause  ")[2].partition("Next  ")[0], network.text
        assert network.step.startswith(f"hsmctl {repair}")
        assert overview.step.startswith(f"hsmctl {repair}")
    else:
        assert not re.search("install-ca|client configure", overview.step + network.step)


@pytest.mark.parametrize(
    ("kind", "fault"),
    [
        pytest.param(kind, fault, marks=() if (kind, fault) in SAMPLE else pytest.mark.slow)
        for kind in HOSTS
        for fault in (*OF_CLIENT, *OF_PATH)
    ],
)
def test_the_answers_agree_and_their_steps_end_the_fault(lab, kind, fault):
    with host_with(lab, kind):
        where = f"--hsm {data('hsm list', '[0].hsm_id')}" * (fault == "net-certificate")
        hsmctl(f"lab fault inject {fault} {where}")
        try:
            is_served = connected_hsms(lab) == HSM_COUNT
            check = hsmctl("client check", ANY)
            probe = hsmctl("net probe", ANY)
            status = hsmctl("status", ANY)
            assert (check.code == 0) == is_served
            if not is_served:
                assert status.code != 0
                assert not probe.text.startswith("✓")
            assert_screens_agree(fault, is_served=is_served)
            if fault in OF_CLIENT:
                assert probe.code == 0
                assert "found a fault" in probe.text.splitlines()[0]
                hsmctl(re.search(r"next: hsmctl (client (install-ca|configure).*)", probe.text)[1])
                assert connected_hsms(lab) == HSM_COUNT
                assert "found a fault" not in hsmctl("net explain").text
        finally:
            hsmctl("lab fault clear --all")
        for _ in range(4):  # the UI's own sync check may have failed too
            if (status := hsmctl("status", ANY)).code:
                step = hsmctl(re.search(r"hsmctl ((client|net|sync) .*)", status.text)[1], ANY)
                if further := re.search(r"next: hsmctl (client check.*)", step.text):
                    hsmctl(further[1])
        assert status.code == 0
        assert seen_screens("net")[0].headline.startswith("✓")
        assert ("TLS was not tested" in hsmctl("net probe").text.splitlines()[0]) == (kind == "no Python")


@pytest.mark.slow
@pytest.mark.time_limit(1800)
@pytest.mark.parametrize("kind", ["exec", "no Python"])
@pytest.mark.parametrize("line", ["client check", "net probe", "sync check", "status --host", "user list", "key list"])
def test_a_session_that_is_cut_anywhere_is_no_problem_of_the_client(lab, kind, line):
    armed = lab.folder / "armed"
    with host_with(lab, kind, [sys.executable, "-S", cut_session.__file__, str(armed)]):
        whole = hsmctl(line, ANY)
        for count in range(0, 100_000, 500):
            armed.write_text(str(count))
            cut = hsmctl(line, (0, 3, 6, whole.code))
            if armed.exists():
                break
            assert "×" not in cut.text, count
            assert hsmctl("status", (0, 6)).text.count("×") == 0, count
            hsmctl(line, (whole.code,))
        armed.unlink()
        assert count > 0
