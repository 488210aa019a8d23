"""The steps that judge the answers of AWS and of a plain cloudhsm-cli. They use no command of hsmctl.

`doctor` tests the same assumptions more closely. These steps give them a verdict even if `doctor` fails.
"""

import json
import secrets
import shlex
import time
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from acceptance_run.errors import StepFailed
from acceptance_run.report import redact
from acceptance_run.trial import USER, Trial
from acceptance_run.waiting import MINUTE
from hsmctl.app.assumptions.aws import judge_metric_period
from hsmctl.base.findings import FindingLevel
from hsmctl.cluster.rules.audit_log import parse_audit_entry
from hsmctl.host.rules.answer_shapes import Shape, differences
from hsmctl.host.rules.cli_messages import WRONG_PASSWORD

KEY_COUNT = "HsmKeysTokenOccupied"
METRICS = (KEY_COUNT, "HsmUsersAvailable", "HsmSessionCount", "HsmUnhealthy")
FIRST_METRICS_SECONDS = 30 * MINUTE
"""As long as hsmctl allows a new HSM."""
_DELAY_SECONDS = 15 * MINUTE
"""How long a key may take to be copied or counted, and an event to be logged."""
_LOG_ENTRIES = 50
_WITHOUT_LOGIN = (
    "cluster hsm-info",
    "user list",
    "quorum token-sign list-quorum-values",
    "cluster mtls list-trust-anchors",
)


def wait_for_metrics(trial: Trial) -> None:
    """AWS does not say whether an HSM publishes metrics before its cluster is activated."""
    cluster = trial.cluster()
    hsms = trial.active_hsms()
    missing: list[str] = []
    for _ in trial.attempts(FIRST_METRICS_SECONDS):
        missing = [name for name in METRICS if not all(trial.account.metric(hsm, name) for hsm in hsms)]
        if not missing:
            trial.findings.add("metrics", f"every HSM reports all {len(METRICS)} metrics", holds=True)
            trial.seen["key_counts_without_keys"] = _key_counts(trial)
            return
    holds = False if cluster["State"] == "ACTIVE" else None
    trial.findings.add("metrics", "an HSM has published no value for 30 minutes", holds=holds, missing=missing)
    raise StepFailed("CloudWatch lacks metrics")


def read_cli_answers(trial: Trial) -> None:
    answers = {line: trial.host.cli(line) for line in _WITHOUT_LOGIN}
    refused = [line for line, answer in answers.items() if answer["error_code"]]
    surprises = [text for line, answer in answers.items() if line not in refused for text in _surprises(line, answer)]
    if surprises:
        trial.findings.add("cli-answers", "; ".join(surprises), holds=False)
    elif refused:
        raise StepFailed(f"cloudhsm-cli refused {refused[0]}", str(answers[refused[0]].get("data")))
    else:
        trial.findings.add("cli-answers", "the lists of HSMs, users and policies have the documented JSON", holds=True)


def create_key_as_application(trial: Trial) -> None:
    """Create a key pair with a plain cloudhsm-cli, and list it in pages of one key.

    The client itself copies a new key to the HSMs, so the time says nothing about AWS's periodic copies.
    """
    page = trial.cli("key list")
    trial.findings.add("cli-single", "single commands take their login from the environment", holds=True)
    if not page.get("matched_keys"):
        trial.cli("key generate-asymmetric-pair ec --curve secp256r1 --public-label pair-public --private-label pair")
    began = time.monotonic()
    _judge_key_pages(trial)
    if not any(listed_coverages(trial) == ["full", "full"] for _ in trial.attempts(_DELAY_SECONDS)):
        raise StepFailed("a plain cloudhsm-cli does not show the new key pair on every HSM")
    trial.seen["seconds_until_full_coverage"] = round(time.monotonic() - began)
    if connected_hsms(trial) != 2:
        raise StepFailed("a plain cloudhsm-cli does not connect to both HSMs")


def count_keys(trial: Trial) -> None:
    """Wait until CloudWatch counts the keys that cloudhsm-cli lists, and time that."""
    began = time.monotonic()
    listed = int(trial.cli("key list")["total_key_count"])
    if not listed:
        raise StepFailed("the cluster has no keys to count")
    for _ in trial.attempts(_DELAY_SECONDS):
        counts = _key_counts(trial)
        if counts == [listed] * len(counts):
            break
    seconds = round(time.monotonic() - began)
    is_equal = counts == [listed] * len(counts)
    says = f"CloudWatch's counts {'equal' if is_equal else 'differ from'} the listed keys, with both halves of a pair"
    trial.findings.add("key-counts", says, holds=is_equal, listed=listed, counts=counts, seconds=seconds)


def refuse_login(trial: Trial) -> None:
    """Send one wrong password for the run's own user. The right one before and after it resets the HSM's counter."""
    trial.cli("key list")
    answer = trial.host.cli("key list", f"{USER}:{secrets.token_hex(8)}")
    trial.cli("key list")
    if not answer["error_code"]:
        raise StepFailed("cloudhsm-cli listed keys with a wrong password")
    message = str(answer.get("data"))
    is_known = bool(WRONG_PASSWORD.search(message))
    says = f"a wrong password is reported in words that hsmctl {'knows' if is_known else 'does not know'}"
    says += "; a lost connection and a busy HSM were not tried"
    trial.findings.add("login-refusal", says, holds=is_known, message=redact(trial.record, message))


def time_metrics(trial: Trial) -> None:
    hsms = trial.active_hsms()
    for _ in trial.attempts(_DELAY_SECONDS):
        times = [list(trial.account.metric_by_time(hsm, KEY_COUNT)) for hsm in hsms]
        if all(len(series) > 1 for series in times):
            break
    tested = judge_metric_period(times, datetime.now(UTC))
    holds = None if tested.level is FindingLevel.UNKNOWN else tested.level is FindingLevel.OK
    trial.findings.add("metric-period", tested.says.removeprefix("not tested: "), holds=holds)


def read_audit_logs(trial: Trial) -> None:
    """Every HSM logs a login. Without one, a missing stream decides nothing."""
    hsms = trial.active_hsms()
    for _ in trial.attempts(_DELAY_SECONDS if trial.has_logged_in else 0):
        logs = [trial.account.first_log_entries(hsm, _LOG_ENTRIES) for hsm in hsms]
        if all(logs):
            break
    entries = [entry for log in logs for entry in log]
    if unreadable := sum(not _is_audit_entry(entry) for entry in entries):
        trial.findings.add("audit-log", f"{unreadable} of {len(entries)} entries have an unknown format", holds=False)
    elif not all(logs):
        says = f"{logs.count([])} of {len(logs)} HSMs have no log stream with entries"
        trial.findings.add("audit-log", says, holds=False if trial.has_logged_in else None)
    else:
        trial.findings.add("audit-log", "every HSM has a log stream in the documented format", holds=True)


def read_cloudtrail(trial: Trial) -> None:
    for _ in trial.attempts(_DELAY_SECONDS):
        events = trial.account.events("CreateHsm")
        if events:
            break
    named = sum("cluster-" in json.dumps([event.get("CloudTrailEvent"), event.get("Resources")]) for event in events)
    says = f"{named} of {len(events)} CreateHsm events name their cluster"
    trial.findings.add("cloudtrail", says, holds=named > 0 if events else None)


def listed_coverages(trial: Trial) -> list[str]:
    """Return the coverage of each key that a plain cloudhsm-cli lists, in pages of the smallest assumed size."""
    line = "key list --verbose --max-items 10"
    page = trial.cli(line)
    keys = page["matched_keys"]
    while page["matched_keys"] and len(keys) < int(page["total_key_count"]):
        page = _page_after(trial, line, page)
        keys += page["matched_keys"]
    return [key["key-info"]["cluster-coverage"] for key in keys]


def connected_hsms(trial: Trial) -> int:
    answer = trial.host.cli("cluster hsm-info")
    if answer["error_code"]:
        raise StepFailed("cloudhsm-cli refused cluster hsm-info", str(answer.get("data")))
    return len(answer["data"]["hsms"])


def _judge_key_pages(trial: Trial) -> None:
    line = "key list --verbose --max-items 1"
    first_page = trial.cli(line)
    surprises = _surprises("key list", {"data": first_page})
    if not surprises and "next_token" not in first_page:
        surprises.append("key list has no data.next_token")
    if not surprises:
        second_page = _page_after(trial, line, first_page)
        if second_page["matched_keys"] in ([], first_page["matched_keys"]):
            surprises.append("key list does not continue on a second page")
    says = "; ".join(surprises) or "key list takes pages, and reports each key's coverage"
    trial.findings.add("cli-keys", says, holds=not surprises)


def _page_after(trial: Trial, line: str, page: Mapping[str, object]) -> Any:  # noqa: ANN401
    return trial.cli(f"{line} --starting-token {shlex.quote(str(page['next_token']))}")


def _surprises(command: str, answer: object) -> list[str]:
    shape = Shape()
    shape.add(answer)
    return list(differences(command, shape))


def _is_audit_entry(text: str) -> bool:
    try:
        return not parse_audit_entry(text).lacks
    except ValueError:
        return False


def _key_counts(trial: Trial) -> list[int | None]:
    """Return each HSM's newest count."""
    series = [trial.account.metric(hsm, KEY_COUNT) for hsm in trial.active_hsms()]
    return [values[-1] if values else None for values in series]
