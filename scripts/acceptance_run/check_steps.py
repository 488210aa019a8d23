"""The steps that run hsmctl's checks and `doctor` on the healthy cluster."""

import json

from acceptance_run.answer_steps import connected_hsms
from acceptance_run.errors import ConnectionLost, StepFailed
from acceptance_run.key_steps import judge_ml_dsa_refusal
from acceptance_run.trial import CLIENT, USER, Trial, command_failure, reports_outage
from hsmctl.app.assumptions.cli import ONLY_SINGLE_COMMAND_REFUSED


def check_sync(trial: Trial) -> None:
    result = trial.data(f"sync check {trial.cluster_id}")
    trial.seen["sync_check"] = {name: result[name] for name in ("verdict", "connected", "keys", "full_scope")}
    listed = int(trial.cli("key list")["total_key_count"])
    if result["keys"] != listed:
        raise StepFailed(f"the check covers {result['keys']} keys, and a plain cloudhsm-cli lists {listed}")


def check_network(trial: Trial) -> None:
    for verb in ("explain", "probe"):
        trial.seen[verb] = trial.data(f"net {verb} {trial.cluster_id} --client {CLIENT}")["verdict"]
    if connected_hsms(trial) != 2:
        raise StepFailed("a plain cloudhsm-cli does not connect to both HSMs")


def check_status(trial: Trial) -> None:
    """The cluster is healthy, so every problem is a false alarm."""
    trial.hsmctl(f"client check {CLIENT} --cluster {trial.cluster_id}")
    trial.hsmctl(f"status {trial.cluster_id} --host")


def set_retry_mode(trial: Trial) -> None:
    """Give `doctor` a retry mode to find."""
    trial.require_own_host()
    trial.host.configure_cli("--default-retry-mode standard")


def run_doctor(trial: Trial) -> None:
    """Without a cluster of the run, `doctor` checks only this machine. It would otherwise choose somebody else's."""
    target = f"--cluster {trial.cluster_id}" if trial.record.clusters else "--no-assumptions"
    line = f"doctor {target} --out doctor.json"
    path = trial.folder / "doctor.json"
    path.unlink(missing_ok=True)
    ended = trial.ask_hsmctl(line)
    if not path.exists():
        raise command_failure(line, ended)
    trial.doctor = json.loads(path.read_bytes())
    trial.findings.add_from_doctor(trial.doctor["assumptions"])
    judge_ml_dsa_refusal(trial)
    _allow_working_password(trial)
    if trial.doctor["cluster"] is None:
        raise StepFailed("doctor has tested no cluster")
    has_gaps = any("no usable answer" in result["says"] for result in trial.doctor["assumptions"])
    if has_gaps and reports_outage(ended):
        raise ConnectionLost("doctor lost a connection, and left assumptions untested")


def _allow_working_password(trial: Trial) -> None:
    """Follow `doctor`'s advice if only a single command was refused the password. hsmctl would not log in again."""
    if any(item.says == ONLY_SINGLE_COMMAND_REFUSED for item in trial.findings.evidence["cli-single"]):
        trial.hsmctl(f"login reset {USER}")
