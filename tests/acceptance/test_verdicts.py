"""Each assumption that scripts/acceptance claims to test is made false, and is refuted.

Those that need a real cloudhsm-cli or `doctor` on a cluster are in `support/acceptance/false_assumptions.py`.
"""

import json
import re

import pytest
from support.acceptance.false_assumptions import FALSE_ON_THE_LAB
from support.acceptance.made_up import ENTRY, refusal

from acceptance_run import answer_steps, change_steps, check_steps, key_steps, preflight
from acceptance_run.errors import StepFailed
from acceptance_run.findings import NEVER_REFUTED, UNTESTABLE, Findings, Verdict, assumption_names
from acceptance_run.programs import Ended


def verdict(trial, name):
    return trial.findings.decisive(name).verdict


def no_metrics(trial):
    trial.account.minutes_ago = []
    with pytest.raises(StepFailed):
        answer_steps.wait_for_metrics(trial)


def one_long_gap(trial):
    trial.account.minutes_ago = [14, 13, 2, 1]
    answer_steps.time_metrics(trial)


def a_pair_counts_once(trial):
    trial.account.key_count = 1
    answer_steps.count_keys(trial)


def one_hsm_has_no_stream(trial):
    trial.cli("key list")
    trial.account.log = lambda hsm: [ENTRY] if hsm["HsmId"] == "hsm-0" else []
    answer_steps.read_audit_logs(trial)


def events_name_no_cluster(trial):
    trial.account.trail = [{"CloudTrailEvent": "{}"}]
    answer_steps.read_cloudtrail(trial)


def no_quotas(trial):
    trial.account.quota_values = {}
    preflight._read_quota(trial)


def users_have_another_member(trial):
    trial.host.answer = lambda line, pin: {"error_code": 0, "data": {"users": [{"user-name": "admin"}]}}
    answer_steps.read_cli_answers(trial)


def keys_have_no_coverage(trial):
    page = {"matched_keys": [{"key-info": {}}], "total_key_count": 1}
    trial.host.answer = lambda line, pin: {"error_code": 0, "data": page}
    with pytest.raises(KeyError):
        answer_steps.create_key_as_application(trial)


def other_words_for_a_wrong_password(trial):
    trial.host.answer = lambda line, pin: {"error_code": int(not pin.endswith(":right")), "data": "The HSM said no"}
    answer_steps.refuse_login(trial)


def other_ciphertexts(trial):
    def write_zeros(line):
        for name in re.findall(r"-out (\S+)", line):
            (trial.folder / name).write_bytes(bytes(32))
        return Ended(0, b"", "")

    (trial.folder / "config.toml").write_text("a message")
    trial.programs.answer = write_zeros
    with pytest.raises(StepFailed):
        key_steps.encrypt(trial)


def refuse_ml_dsa(trial, code="CKR_ATTRIBUTE_VALUE_INVALID", level="ok"):
    def hsmctl(line):
        report = {"cluster": {}, "assumptions": [{"name": "ml-dsa", "level": level, "says": ""}]}
        (trial.folder / "doctor.json").write_text(json.dumps(report))
        return Ended(7, b"", f"hsmctl: cannot create an ml-dsa key: {code}")

    trial.programs.answer = hsmctl
    key_steps.try_ml_dsa(trial)
    check_steps.run_doctor(trial)


def old_addresses_are_refused(trial):
    def refuse_an_address(request):
        if "IpAddress" in request:
            raise refusal()

    trial.account.before_order = refuse_an_address
    change_steps.park_plainly(trial)
    change_steps.bring_back_plainly(trial)


def a_restored_cluster_stays_in_creation(trial):
    trial.account.restored_state = "CREATE_IN_PROGRESS"
    with pytest.raises(StepFailed):
        change_steps.restore_without_hsm(trial)


FALSE = {
    "metrics": no_metrics,
    "metric-period": one_long_gap,
    "key-counts": a_pair_counts_once,
    "audit-log": one_hsm_has_no_stream,
    "cloudtrail": events_name_no_cluster,
    "quotas": no_quotas,
    "cli-answers": users_have_another_member,
    "cli-keys": keys_have_no_coverage,
    "login-refusal": other_words_for_a_wrong_password,
    "mechanisms": other_ciphertexts,
    "ml-dsa": refuse_ml_dsa,
    "old-address": old_addresses_are_refused,
    "restored-cluster": a_restored_cluster_stays_in_creation,
}


def test_every_claimed_assumption_is_made_false_somewhere():
    claimed = {*assumption_names()} - UNTESTABLE.keys() - NEVER_REFUTED
    assert claimed == {*FALSE, *FALSE_ON_THE_LAB}


@pytest.mark.parametrize("name", FALSE)
def test_a_false_assumption_is_refuted(trial, name):
    FALSE[name](trial)
    assert {other for other in assumption_names() if verdict(trial, other) is Verdict.REFUTED} == {name}


def test_an_unknown_format_refutes_the_audit_log(trial):
    trial.account.log = lambda hsm: ["something else"]
    answer_steps.read_audit_logs(trial)
    assert verdict(trial, "audit-log") is Verdict.REFUTED


def test_a_missing_stream_decides_nothing_without_a_login(trial):
    trial.account.log = lambda hsm: []
    answer_steps.read_audit_logs(trial)
    assert verdict(trial, "audit-log") is Verdict.NOT_TESTED


def test_missing_metrics_decide_nothing_before_the_activation(trial):
    trial.account.cluster["State"] = "INITIALIZED"
    no_metrics(trial)
    assert verdict(trial, "metrics") is Verdict.NOT_TESTED


@pytest.mark.parametrize(("code", "level"), [("CKR_MECHANISM_INVALID", "ok"), ("CKR_TEMPLATE_INCONSISTENT", "unknown")])
def test_a_library_without_ml_dsa_refutes_nothing(trial, code, level):
    refuse_ml_dsa(trial, code, level)
    assert verdict(trial, "ml-dsa") is Verdict.NOT_TESTED


def test_new_addresses_refute_nothing_unless_an_old_one_was_asked_for(trial):
    change_steps.park_plainly(trial)
    trial.account.call("create_hsm", AvailabilityZone="a")
    change_steps.bring_back_plainly(trial)
    assert verdict(trial, "old-address") is Verdict.NOT_TESTED


@pytest.mark.parametrize("name", [*sorted(NEVER_REFUTED), "permissions", "login-refusal"])
def test_what_the_run_cannot_prove_is_only_observed(name):
    findings = Findings()
    findings.add(name, "seen", holds=True)
    assert findings.decisive(name).verdict is Verdict.OBSERVED


def test_the_clients_copy_says_nothing_about_the_time_of_aws():
    findings = Findings()
    findings.add_from_doctor([{"name": "key-sync-time", "level": "warn", "says": ""}])
    assert findings.decisive("key-sync-time").verdict is Verdict.NOT_TESTED
