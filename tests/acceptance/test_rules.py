"""The decisions of scripts/acceptance: its verdicts, its limits, what is its own, and where a test may start it."""

import json
import re
import subprocess
from dataclasses import replace
from types import SimpleNamespace

import botocore.session
import pytest
from support.acceptance.made_up import WORDS

from acceptance_run import arguments
from acceptance_run.account import Account, client_config, is_emulated
from acceptance_run.errors import OverLimit, Refused
from acceptance_run.findings import (
    ASSUMPTIONS_PAGE,
    NEVER_CONFIRMED,
    NEVER_REFUTED,
    UNTESTABLE,
    Findings,
    Verdict,
    assumption_names,
)
from acceptance_run.host import SpareHost
from acceptance_run.limits import Quota
from acceptance_run.policy import iam_policy
from acceptance_run.preflight import check_host
from acceptance_run.programs import Ended
from acceptance_run.record import TAG, Record, open_records
from acceptance_run.report import redact
from acceptance_run.steps import STEPS
from acceptance_run.watch import Watch
from hsmctl.base.manual_pages import manual_text

LAB = "http://127.0.0.1:1"
ELSEWHERE = "https://cloudhsm.invalid"


@pytest.fixture
def record(tmp_path):
    return Record.create(tmp_path, arguments.parse(WORDS)[1], "111122223333")


def cluster(cluster_id, hsms=0, state="ACTIVE", **members):
    rows = [{"HsmId": f"{cluster_id}-{number}", "State": "ACTIVE"} for number in range(hsms)]
    return {"ClusterId": cluster_id, "State": state, "Hsms": rows, **members}


class KnownBackups(Account):
    def __init__(self, *backups):
        self._backups = backups

    def backups(self, cluster_ids):
        return [{"BackupId": backup} for backup, owner in self._backups if owner in cluster_ids]


def test_the_manual_says_which_assumptions_the_run_can_test():
    rows = re.findall(r"^\| ([a-z-]+) \|.*\| ([^|]+) \|$", ASSUMPTIONS_PAGE.read_text(), re.M)
    marked = {name for name, test in rows if "acceptance run" in test or test.startswith("`doctor`")}
    testable = {*assumption_names()} - UNTESTABLE.keys()
    assert testable == marked - {"slots", "quorum-tokens", "oracle-label", "key-sync-time"}  # no new cluster shows them
    page = manual_text("acceptance")
    assert f"{len(testable - NEVER_REFUTED - NEVER_CONFIRMED)} of the {len(assumption_names())} " in page
    reasons = manual_text("special-cases").partition("\n## The acceptance run\n")[2]
    assert [name for name in (*UNTESTABLE, *NEVER_REFUTED, *NEVER_CONFIRMED) if name not in reasons] == []


def test_a_step_needs_only_earlier_steps():
    for number, step in enumerate(STEPS):
        assert {*step.needs, *step.fallback_needs} <= {earlier.name for earlier in STEPS[:number]}


@pytest.mark.parametrize(
    ("name", "level", "says", "verdict"),
    [
        ("hsm-info", "ok", "", Verdict.CONFIRMED),
        ("hsm-info", "bad", "", Verdict.REFUTED),
        ("hsm-info", "unknown", "", Verdict.NOT_TESTED),
        ("zones", "ok", "", Verdict.OBSERVED),
        ("zones", "unknown", "", Verdict.NOT_TESTED),
        ("cli-version", "bad", "", Verdict.OBSERVED),
        ("permissions", "ok", "", Verdict.OBSERVED),
        ("cli-config", "warn", "", Verdict.REFUTED),
        ("quotas", "warn", "", Verdict.NOT_TESTED),
        ("admin-keys", "warn", "", Verdict.OBSERVED),
        ("each-hsm", "warn", "cloudhsm-cli fails with one reachable HSM", Verdict.REFUTED),
        ("each-hsm", "warn", "cloudhsm-cli lists 2 HSMs although it reaches only one", Verdict.NOT_TESTED),
        ("mechanisms", "ok", "", Verdict.NOT_TESTED),
        ("permissions", "warn", "IAM denies logs:FilterLogEvents", Verdict.REFUTED),
        ("permissions", "warn", "a service control policy denies logs:FilterLogEvents", Verdict.NOT_TESTED),
    ],
)
def test_what_a_result_of_doctor_decides(name, level, says, verdict):
    findings = Findings()
    findings.add_from_doctor([{"name": name, "level": level, "says": says}])
    assert findings.decisive(name).verdict is verdict


def test_one_refutation_outweighs_a_confirmation():
    findings = Findings()
    findings.add("metrics", "seen", holds=True)
    findings.add("metrics", "not seen", holds=False)
    assert findings.decisive("metrics").verdict is Verdict.REFUTED


@pytest.mark.parametrize(
    ("clusters", "own_hsms", "new_hsms", "why"),
    [
        ([cluster("other", 2)], 0, 3, ""),
        ([cluster("other", 3)], 0, 3, "none for a repair"),
        ([cluster("own", 3)], 3, 2, "its limit is 4"),
        ([cluster(name) for name in "abcd"], 0, 1, "4 of 4 clusters"),
        ([cluster(name, state="DELETED") for name in "abcd"], 0, 1, ""),
    ],
)
def test_the_run_keeps_its_limit_and_leaves_room_for_a_repair(clusters, own_hsms, new_hsms, why):
    said = Quota().why_no_room(clusters, own_hsms, new_hsms, new_clusters=1)
    assert why in said
    assert bool(said) == bool(why)


def test_a_fifth_hsm_ends_the_run(record):
    account = KnownBackups()
    account.clusters = lambda: [cluster("own", 5, TagList=[{"Key": TAG, "Value": record.run_id}])]
    with pytest.raises(OverLimit, match="5 HSMs"):
        Watch(account, record, print).guard()


def test_its_own_clusters_are_found_by_record_tag_and_backup(record):
    record.clusters = ["recorded"]
    clusters = [
        cluster("recorded"),
        cluster("tagged", TagList=[{"Key": TAG, "Value": record.run_id}]),
        cluster("restored", SourceBackupId="own-backup", TagList=[{"Key": "hsmctl:drill", "Value": "x"}]),
        cluster("restored-by-a-colleague", SourceBackupId="own-backup"),
        cluster("only-tagged", TagList=[{"Key": "hsmctl:drill", "Value": "x"}]),
        cluster("another-run", TagList=[{"Key": TAG, "Value": "another"}]),
        cluster("another-drill", SourceBackupId="other-backup", TagList=[{"Key": "hsmctl:drill", "Value": "x"}]),
        cluster("production", TagList=[{"Key": "Name", "Value": record.cluster_name}]),
    ]
    account = KnownBackups(("own-backup", "tagged"), ("other-backup", "production"))
    assert [own["ClusterId"] for own in account.own_clusters(record, clusters)] == ["recorded", "tagged", "restored"]


def test_a_damaged_record_is_not_taken_for_a_clean_one(record, tmp_path):
    (record.folder / "record.json").write_text("{")
    with pytest.raises(Refused, match="cannot be read"):
        open_records(tmp_path)


def test_a_message_loses_its_names_and_keeps_its_error_code(record):
    record.site = replace(record.site, host="key")  # a name may be an ordinary word
    text = redact(record, "key cannot connect to hsm-a2b3c4d5e6f at 10.0.1.5 in 111122223333: CKR_DEVICE_ERROR")
    assert text.startswith("… cannot connect to … at … in …:")
    assert text.endswith("CKR_DEVICE_ERROR")


def test_a_code_is_kept_even_at_the_end_of_a_long_message(record):
    assert redact(record, "a word " * 200 + "(AccessDeniedException)").endswith(" AccessDeniedException")


def test_the_policy_has_what_the_guides_policies_have():
    assert "ec2:CreateTags" in iam_policy("")


class LocalShell:
    """Runs a host's scripts here instead of through ssh."""

    def __init__(self, home):
        self._environment = {"HOME": str(home), "PATH": "/usr/bin:/bin"}

    def run(self, command, *, stdin, is_binary):
        ended = subprocess.run(["sh"], input=stdin, env=self._environment, capture_output=True, check=False)
        return Ended(ended.returncode, ended.stdout, ended.stderr.decode())


@pytest.fixture
def etc(tmp_path):
    folder = tmp_path / "sdk" / "etc"
    folder.mkdir(parents=True)
    entry = {"hsm_ca_file": str(folder / "customerCA.crt"), "servers": [{"hostname": "%%HSM_IP_ADDRESS%%"}]}
    (folder / "cloudhsm-cli.cfg").write_text(json.dumps({"clusters": [{"cluster": entry}]}))
    return folder


@pytest.fixture
def saved_host(record, etc, tmp_path):
    record.site = replace(record.site, sdk=str(etc.parent))
    host = SpareHost(record, LocalShell(tmp_path))
    host.save_configuration()
    return host


def test_only_the_runs_own_new_files_are_removed_from_the_host(saved_host, etc):
    (etc / "customerCA.crt").write_text("own CA")
    (etc / "colleague.crt").write_text("another CA")
    (etc / "cloudhsm-jce.cfg").write_text('{"clusters": []}')
    saved_host.restore_configuration("own CA")
    assert sorted(path.name for path in etc.iterdir()) == ["cloudhsm-cli.cfg", "cloudhsm-jce.cfg", "colleague.crt"]


def test_a_half_written_configuration_is_put_back(saved_host, etc):
    before = (etc / "cloudhsm-cli.cfg").read_text()
    (etc / "cloudhsm-cli.cfg").write_text("{")
    assert not saved_host.serves_others("own CA")
    saved_host.restore_configuration("own CA")
    assert (etc / "cloudhsm-cli.cfg").read_text() == before


@pytest.mark.parametrize(
    ("prompt", "arguments"),
    [
        ("read first; read second", ["cluster activate"]),
        (
            "echo 'No such device or address (os error 6)'; exit 1",
            ["cluster activate", "cluster activate --password pw"],
        ),
        ("""echo '{"error_code": 1, "data": "Incorrect authentication credentials"}'; exit 1""", ["cluster activate"]),
    ],
)
def test_a_password_is_an_argument_only_if_the_prompt_needs_a_terminal(saved_host, etc, prompt, arguments):
    cli = etc.parent / "bin" / "cloudhsm-cli"
    cli.parent.mkdir()
    cli.write_text(f"""#!/bin/sh\necho "$*" >>~/calls\n[ -n "$3" ] || {{ {prompt}; }}\necho '{{"error_code": 0}}'""")
    cli.chmod(0o700)
    saved_host.set_password("cluster activate", "pw")
    assert (etc.parents[1] / "calls").read_text().splitlines() == arguments


def test_a_test_cannot_name_an_endpoint_elsewhere():
    assert is_emulated([LAB, LAB])
    with pytest.raises(Refused, match="only against the lab"):
        is_emulated([ELSEWHERE, ELSEWHERE])


def test_endpoints_must_not_be_mixed(monkeypatch):
    monkeypatch.delenv("PYTEST_CURRENT_TEST")
    assert not is_emulated([ELSEWHERE])
    with pytest.raises(Refused, match="some AWS endpoints"):
        is_emulated([LAB, ELSEWHERE])


def test_a_test_cannot_name_a_host_elsewhere(record):
    host = SimpleNamespace(address=lambda: "spare.invalid")
    with pytest.raises(Refused, match="only against the lab"):
        check_host(SimpleNamespace(record=record, host=host))


@pytest.mark.parametrize("words", [WORDS[:-1], ["--region=eu-west-1"], [*WORDS, "--slow"], ["--price=free"]])
def test_half_an_account_is_not_taken_for_the_lab(words):
    with pytest.raises(SystemExit, match="2"):
        arguments.parse(words)


@pytest.mark.parametrize(
    ("service", "uses_fips", "is_dual_stack"),
    [("cloudhsmv2", True, True), ("cloudhsmv2", False, None), ("ec2", True, None)],
)
def test_the_fips_endpoint_of_cloudhsm_is_dual_stack(service, uses_fips, is_dual_stack):
    profile = botocore.session.Session()
    profile.set_config_variable("use_fips_endpoint", uses_fips)
    assert client_config(profile, service).use_dualstack_endpoint is is_dual_stack
