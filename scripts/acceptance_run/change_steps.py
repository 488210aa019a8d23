"""The steps that change the cluster: a replacement, a parking, and two restores."""

from __future__ import annotations

import re
import time

from acceptance_run.check_steps import FIRST_METRICS_SECONDS, KEY_COUNT, METRICS, connected_hsms, listed_coverages
from acceptance_run.errors import StepFailed
from acceptance_run.findings import Verdict
from acceptance_run.key_steps import verify_signature
from acceptance_run.record import TAG
from acceptance_run.trial import CLIENT, Trial

_RESTORED_STATES = ("UNINITIALIZED", "INITIALIZED", "ACTIVE")
_FIRST_VALUES = 5
_FIRST_LOG_ENTRIES = 20


def sign_manifest(trial: Trial) -> None:
    trial.openssl("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out manifest.key")
    trial.hsmctl(f"recovery manifest {trial.cluster_id} --sign manifest.key")


def replace_hsm(trial: Trial) -> None:
    trial.require_room(hsms=1)
    keys = len(listed_coverages(trial))
    old_id = trial.hsms()[0]["HsmId"]
    trial.change(f"hsm replace {old_id} --update-clients")
    if old_id in [hsm["HsmId"] for hsm in trial.wait_for_hsms(2)]:
        raise StepFailed("AWS still lists the old HSM")
    _check_application(trial, keys)


def read_new_hsm(trial: Trial) -> None:
    """Record how the newest HSM first shows in CloudWatch and in its audit log."""
    hsm = max(trial.hsms(), key=trial.watch.first_seen)
    if not any(trial.account.metric(hsm, KEY_COUNT) for _ in trial.attempts(FIRST_METRICS_SECONDS)):
        raise StepFailed("the new HSM has published no key count")
    trial.seen["seconds_since_order"] = round(time.monotonic() - trial.watch.first_seen(hsm))
    trial.seen["first_values"] = {name: trial.account.metric(hsm, name)[:_FIRST_VALUES] for name in METRICS}
    entries = trial.account.first_log_entries(hsm, _FIRST_LOG_ENTRIES)
    trial.seen["first_opcodes"] = re.findall(r"Opcode\W+(CN_[A-Z0-9_]{1,40})", "\n".join(entries))


def park(trial: Trial) -> None:
    trial.parked_keys = len(listed_coverages(trial))
    trial.parked_addresses = {hsm["EniIp"] for hsm in trial.hsms() if hsm["State"] == "ACTIVE"}
    trial.change("cluster scale --to 0 --allow-outage 'acceptance run'")
    trial.wait_for_hsms(0)


def bring_back(trial: Trial) -> None:
    trial.require_room(hsms=2)
    try:
        trial.change("cluster scale --to 2 --update-clients")
    finally:
        _judge_orders(trial)
    trial.wait_for_hsms(2)
    _check_application(trial, trial.parked_keys)


def sign_again(trial: Trial) -> None:
    """The private keys have been through a replacement and a backup."""
    verify_signature(trial, "EC")


def restore_without_hsm(trial: Trial) -> None:
    """Read the state of a restored cluster that has no HSM and so is free, and delete it."""
    trial.require_room(hsms=0, clusters=1)
    original = trial.cluster()
    trial.wait_until("a backup is READY", lambda: bool(_ready_backup_ids(trial)))
    created = trial.account.cloudhsm.create_cluster(
        HsmType=original["HsmType"],
        Mode=original["Mode"],
        SubnetIds=trial.record.site.subnets,
        SourceBackupId=_ready_backup_ids(trial)[0],
        TagList=[{"Key": TAG, "Value": trial.record.run_id}],
    )
    cluster_id = created["Cluster"]["ClusterId"]

    def state() -> str:
        return next((cluster["State"] for cluster in trial.watch.look() if cluster["ClusterId"] == cluster_id), "")

    trial.wait_until("the restored cluster is created", lambda: state() not in ("", "CREATE_IN_PROGRESS"))
    first_state = state()
    is_known = first_state in _RESTORED_STATES
    trial.findings.add("restored-cluster", f"a restored cluster without HSMs is {first_state}", holds=is_known)
    trial.account.cloudhsm.delete_cluster(ClusterId=cluster_id)
    trial.wait_until("the restored cluster is deleted", lambda: not state())
    if not is_known:
        raise StepFailed("hsmctl would wait in vain for a restored cluster")


def test_restore(trial: Trial) -> None:
    """Without a configuration file of its own, `backup drill` buys two HSMs."""
    has_own_file = trial.findings.decisive("cli-config").verdict is Verdict.CONFIRMED
    trial.require_room(hsms=1 if has_own_file else 2, clusters=1)
    if not has_own_file:  # a second cluster can be added only beside one that has its id
        trial.host.configure_cli(f"--cluster-id {trial.cluster_id} --region {trial.account.region}")
    trial.change(f"backup drill --client {CLIENT}")
    trial.wait_until("the temporary cluster is deleted", lambda: len(trial.watch.look()) == 1)


def _ready_backup_ids(trial: Trial) -> list[str]:
    backups = trial.account.backups([trial.cluster_id])
    return [backup["BackupId"] for backup in backups if backup["BackupState"] == "READY"]


def _judge_orders(trial: Trial) -> None:
    """Note whether AWS gave the old addresses back, and created both HSMs at once."""
    addresses = {hsm["EniIp"] for hsm in trial.hsms() if hsm.get("EniIp")}
    if addresses:
        reused = len(addresses & trial.parked_addresses)
        says = f"{reused} of {len(addresses)} new HSMs got the address of a deleted one"
        trial.findings.add("old-address", says, holds=reused > 0)
    if trial.watch.most_in_creation > 1:
        trial.findings.add("parallel-hsms", "AWS created two HSMs at once", holds=True)
    else:
        trial.findings.add("parallel-hsms", "no two HSMs were seen in creation at once", holds=None)


def _check_application(trial: Trial, keys: int) -> None:
    """Check that a program which starts now on the host finds both HSMs and every key."""
    connected = connected_hsms(trial)
    complete = listed_coverages(trial).count("full")
    trial.seen["application"] = {"hsms": connected, "keys_before": keys, "keys_on_every_hsm": complete}
    if (connected, complete) != (2, keys):
        raise StepFailed(f"a plain cloudhsm-cli shows {complete} of {keys} keys on {connected} of 2 HSMs")
