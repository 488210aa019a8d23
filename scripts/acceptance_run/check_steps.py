"""The steps that look at the healthy cluster: its counts, hsmctl's checks, a refused login and `doctor`."""

from __future__ import annotations

import json
import re
import secrets
import time

from acceptance_run.errors import StepFailed
from acceptance_run.report import redact
from acceptance_run.trial import ANY_CODE, CLIENT, USER, Trial, command_failure
from acceptance_run.waiting import MINUTE
from hsmctl.host.rules.cli_messages import WRONG_PASSWORD

KEY_COUNT = "HsmKeysTokenOccupied"
METRICS = (KEY_COUNT, "HsmUsersAvailable", "HsmSessionCount", "HsmUnhealthy")
FIRST_METRICS_SECONDS = 30 * MINUTE
"""As long as hsmctl allows a new HSM."""
_COPY_SECONDS = 15 * MINUTE
_COUNT_SECONDS = 15 * MINUTE
_OLDEST_SDK = (5, 15)


def wait_for_metrics(trial: Trial) -> None:
    hsms = trial.hsms()
    missing: list[str] = []
    for _ in trial.attempts(FIRST_METRICS_SECONDS):
        missing = [name for name in METRICS if not all(trial.account.metric(hsm, name) for hsm in hsms)]
        if not missing:
            trial.seen["key_counts_without_keys"] = _key_counts(trial)
            return
    trial.findings.add("metrics", "an HSM has published no value for 30 minutes", holds=False, missing=missing)
    raise StepFailed("CloudWatch lacks metrics")


def create_key_as_application(trial: Trial) -> None:
    """Create a key pair with a plain cloudhsm-cli, and time how long it takes to reach both HSMs."""
    trial.cli("key generate-asymmetric-pair ec --curve secp256r1 --public-label pair-public --private-label pair")
    began = time.monotonic()
    for _ in trial.attempts(_COPY_SECONDS):
        coverages = listed_coverages(trial)
        if coverages == ["full", "full"]:
            break
    seconds = round(time.monotonic() - began)
    shape = {"seconds": seconds, "coverage": [redact(trial.record, word) for word in coverages]}
    if connected_hsms(trial) != 2 or len(coverages) != 2:
        raise StepFailed("a plain cloudhsm-cli does not show one key pair on 2 HSMs")
    is_copied = coverages == ["full", "full"]
    says = f"a new key pair {'was' if is_copied else 'was not'} on both HSMs after {seconds} s"
    trial.findings.add("key-sync-time", says, holds=is_copied, **shape)


def count_keys(trial: Trial) -> None:
    """Wait until CloudWatch counts the keys that cloudhsm-cli lists, and time that."""
    began = time.monotonic()
    listed = len(listed_coverages(trial))
    for _ in trial.attempts(_COUNT_SECONDS):
        counts = _key_counts(trial)
        if counts == [listed] * len(counts):
            break
    seconds = round(time.monotonic() - began)
    is_equal = counts == [listed] * len(counts)
    says = f"CloudWatch's counts {'equal' if is_equal else 'differ from'} the listed keys, with both halves of a pair"
    trial.findings.add("key-counts", says, holds=is_equal, listed=listed, counts=counts, seconds=seconds)


def check_sync(trial: Trial) -> None:
    listed = len(listed_coverages(trial))
    result = trial.data(f"sync check {trial.cluster_id}")
    trial.seen["sync_check"] = {name: result[name] for name in ("verdict", "connected", "keys", "full_scope")}
    if result["keys"] != listed:
        raise StepFailed(f"the check covers {result['keys']} keys, and a plain cloudhsm-cli lists {listed}")


def check_network(trial: Trial) -> None:
    if connected_hsms(trial) != 2:
        raise StepFailed("a plain cloudhsm-cli does not connect to both HSMs")
    for verb in ("explain", "probe"):
        trial.seen[verb] = trial.data(f"net {verb} {trial.cluster_id} --client {CLIENT}")["verdict"]


def check_status(trial: Trial) -> None:
    """The cluster is healthy, so every problem is a false alarm."""
    trial.hsmctl(f"client check {CLIENT} --cluster {trial.cluster_id}")
    trial.hsmctl(f"status {trial.cluster_id} --host")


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


def set_retry_mode(trial: Trial) -> None:
    """Give `doctor` a retry mode to find."""
    trial.host.configure_cli("--default-retry-mode standard")


def run_doctor(trial: Trial) -> None:
    if version := re.search(r"(\d{1,2})\.(\d{1,3})\.\d{1,3}", trial.host.version()):
        is_supported = (int(version[1]), int(version[2])) >= _OLDEST_SDK
        trial.findings.add("cli-version", f"cloudhsm-cli is {version[0]}", holds=is_supported)
    hsms = trial.hsms()
    for _ in trial.attempts(_COUNT_SECONDS):  # the period of the metrics shows only with two values
        counts = [len(trial.account.metric(hsm, KEY_COUNT)) for hsm in hsms]
        if max(counts) != 1:
            break
    line = f"doctor --cluster {trial.cluster_id} --out doctor.json"
    ended = trial.hsmctl(line, ANY_CODE)
    path = trial.folder / "doctor.json"
    if not path.exists():
        raise command_failure(line, ended)
    trial.doctor = json.loads(path.read_bytes())
    trial.findings.add_from_doctor(trial.doctor["assumptions"])
    if trial.doctor["cluster"] is None:
        raise command_failure(line, ended)


def listed_coverages(trial: Trial) -> list[str]:
    """Return the coverage of each key that a plain cloudhsm-cli lists."""
    keys = trial.cli("key list --verbose --max-items 20")["matched_keys"]
    return [key["key-info"]["cluster-coverage"] for key in keys]


def connected_hsms(trial: Trial) -> int:
    return len(trial.cli("cluster hsm-info")["hsms"])


def _key_counts(trial: Trial) -> list[int | None]:
    """Return each HSM's newest count."""
    series = [trial.account.metric(hsm, KEY_COUNT) for hsm in trial.hsms()]
    return [values[-1] if values else None for values in series]
