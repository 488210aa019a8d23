"""A report has every rule with its evidence, keeps text as text, and shows any change after it was signed."""

import os
import re
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import Ran, hsmctl
from support.judges import Rejected, verify_signature
from support.world import CLUSTER, HSMS, World

from hsmctl.base.errors import ExitCode
from hsmctl.posture.rules.identity import PolicyStatement
from hsmctl.posture.rules.judge import EVERY_RULE

HOSTILE = "<script>alert(1)</script>"


@pytest.fixture
def here() -> World:
    world = World()
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], tags={"Name": HOSTILE})
    world.account.policies[f"user/{HOSTILE}"] = (PolicyStatement(allows=True, actions=("*",)),)
    return world


def report(here: World, folder: Path, name: str = "report.html", *words: str) -> Ran:
    return hsmctl(here, "posture", "report", "--out", str(folder / name), *words, folder=folder)


def test_the_page_has_every_rule_and_hsm_and_loads_nothing(here: World, tmp_path: Path) -> None:
    ran = report(here, tmp_path)
    page = (tmp_path / "report.html").read_text()
    assert ran.code == ExitCode.NO
    assert not [name for name in (*EVERY_RULE, *HSMS) if name not in page]
    assert not re.findall(r"src=|href=.[^#]|url\(|@import|https?://", page)


def test_the_page_names_its_maker_the_lab_the_users_and_what_the_summary_leaves_out(here, tmp_path):
    here.account.policies["user/second"] = here.account.policies[f"user/{HOSTILE}"]
    report(here, tmp_path)
    page = (tmp_path / "report.html").read_text()
    assert not [
        text
        for text in (
            "UTC by arn:aws:",
            "This report covers hsmctl's emulated lab. It is not evidence about a real account or HSM.",
            "<th>Approver</th>",
            " and 1 more<",
        )
        if text not in page
    ]
    assert re.findall(r'href="#(.*?)"', page) == re.findall(r'<h2 id="(.*?)"', page) != []


def test_names_from_aws_stay_text(here: World, tmp_path: Path) -> None:
    report(here, tmp_path)
    page = (tmp_path / "report.html").read_text()
    assert HOSTILE not in page
    assert "&lt;script&gt;" in page


@pytest.mark.parametrize("kind", ["RSA", "EC -pkeyopt group:P-384"])
def test_one_changed_byte_is_found_by_hsmctl_and_openssl(here: World, tmp_path: Path, kind) -> None:
    subprocess.run(["openssl", "genpkey", "-algorithm", *kind.split(), "-out", tmp_path / "alice.pem"], check=True)
    report(here, tmp_path, "report.html", "--sign", str(tmp_path / "alice.pem"))
    file = tmp_path / "report.html"
    assert hsmctl(here, "posture", "verify", str(file), folder=tmp_path).code == ExitCode.OK
    verify_signature(file, f"{file}.sig", f"{file}.pem")
    file.write_bytes(file.read_bytes().replace(b"Security", b"security", 1))
    assert hsmctl(here, "posture", "verify", str(file), folder=tmp_path).code == ExitCode.NO
    with pytest.raises(Rejected, match="Verification Failure"):
        verify_signature(file, f"{file}.sig", f"{file}.pem")


def test_a_report_of_an_unknown_signer_is_not_checked_until_the_key_is_given(here: World, tmp_path: Path) -> None:
    key = tmp_path / "other.pem"
    subprocess.run(["openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "group:P-256", "-out", key], check=True)
    report(here, tmp_path, "report.html", "--sign", str(key))
    verify = ("posture", "verify", str(tmp_path / "report.html"))
    recipient = World()
    ran = hsmctl(recipient, *verify, folder=tmp_path)
    assert ran.code == ExitCode.PARTIAL
    assert "✓" not in ran.out
    assert hsmctl(recipient, *verify, "-o", "nagios", folder=tmp_path).out.count("UNKNOWN") == 1
    assert hsmctl(recipient, *verify, "--key", str(tmp_path / "report.html.pem"), folder=tmp_path).code == ExitCode.OK


def test_a_pdf_is_made(here: World, tmp_path: Path) -> None:
    report(here, tmp_path, "report.pdf")
    assert (tmp_path / "report.pdf").read_bytes().startswith(b"%PDF-")


def test_another_kind_of_file_is_refused_before_aws_is_asked(here: World, tmp_path: Path) -> None:
    ran = report(here, tmp_path, "report.docx")
    assert (ran.code, here.aws.requests) == (ExitCode.USAGE, 2)
    assert "--out report.html" in ran.err


def test_the_short_option_takes_a_file_or_a_format(here, tmp_path):
    hsmctl(here, "posture", "report", "-o", str(tmp_path / "short.html"), folder=tmp_path)
    assert (tmp_path / "short.html").exists()
    assert report(here, tmp_path, "long.html", "-o", "json").document["data"]["file"].endswith("long.html")


@pytest.mark.parametrize(("umask", "mode"), [(0o077, 0o600), (0o022, 0o644)])
def test_reports_and_snapshots_obey_the_umask(here: World, tmp_path: Path, umask, mode) -> None:
    key = tmp_path / "alice.pem"
    subprocess.run(["openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "group:P-256", "-out", key], check=True)
    before = os.umask(umask)
    try:
        report(here, tmp_path, "audit.html", "--sign", str(key))
        hsmctl(here, "posture", "snapshot", "--out", str(tmp_path / "audit.json"), folder=tmp_path)
    finally:
        os.umask(before)
    assert [file.stat().st_mode & 0o777 for file in tmp_path.glob("audit.*")] == [mode] * 4
