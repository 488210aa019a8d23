"""The steps that change the cluster: a replacement, a parking, and two restores.

The cluster's keys are worthless, so plain AWS calls make a change that hsmctl refuses.
"""

import re
import time

from acceptance_run import plain_aws, plain_host
from acceptance_run.account import Row, hsms_of
from acceptance_run.answer_steps import FIRST_METRICS_SECONDS, KEY_COUNT, METRICS, connected_hsms, listed_coverages
from acceptance_run.errors import StepFailed, StepSkipped
from acceptance_run.findings import Verdict
from acceptance_run.key_steps import verify_signature
from acceptance_run.trial import CLIENT, STATE_SECONDS, Trial

_RESTORED_STATES = ("UNINITIALIZED", "INITIALIZED", "ACTIVE")
_FIRST_VALUES = 5
_FIRST_LOG_ENTRIES = 20


def sign_manifest(trial: Trial) -> None:
    trial.openssl("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out manifest.key")
    trial.hsmctl(f"recovery manifest {trial.cluster_id} --sign manifest.key")


def replace_hsm(trial: Trial) -> None:
    old_id = _replaced_id(trial)
    _count_keys_once(trial)
    if _has_hsm(trial, old_id):
        trial.require_room(hsms=3)
    if not trial.resume() and _has_hsm(trial, old_id):
        if len(trial.hsms()) != 2:
            raise StepSkipped("hsmctl cannot resume the replacement, and a new one would buy another HSM")
        trial.change(f"hsm replace {old_id} --update-clients")
    if old_id in [hsm["HsmId"] for hsm in trial.wait_for_hsms(2)]:
        raise StepFailed("AWS still lists the old HSM")
    _check_application(trial)


def replace_hsm_plainly(trial: Trial) -> None:
    plain_aws.scale(trial, 2, replacing=_replaced_id(trial))
    plain_host.follow_hsms(trial)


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
    _note_parked_hsms(trial)
    if trial.hsms():
        _count_keys_once(trial)
    if not trial.resume() and trial.hsms():
        trial.change("cluster scale --to 0 --allow-outage 'acceptance run'")
    trial.wait_for_hsms(0)
    trial.has_hsmctl_parked = True


def park_plainly(trial: Trial) -> None:
    _note_parked_hsms(trial)
    plain_aws.scale(trial, 0)


def bring_back(trial: Trial) -> None:
    """Only after a parking of its own does hsmctl ask for the old addresses."""
    trial.require_room(hsms=2)
    if not trial.has_hsmctl_parked:
        _order_at_old_address(trial)
    if not trial.resume():
        trial.change("cluster scale --to 2 --update-clients")
    trial.wait_for_hsms(2)
    _judge_orders(trial, has_asked=trial.has_hsmctl_parked)
    _check_application(trial)


def bring_back_plainly(trial: Trial) -> None:
    """An UNINITIALIZED cluster can have only one HSM, and AWS documents no order for an INITIALIZED one."""
    if trial.cluster()["State"] == "INITIALIZED":
        _try_old_address_in_new_cluster(trial)
        raise StepSkipped("the cluster is initialized but not activated, and gets no new HSM")
    _order_at_old_address(trial)
    plain_aws.scale(trial, 2 if trial.cluster()["State"] == "ACTIVE" else 1)
    _judge_orders(trial, has_asked=False)
    plain_host.follow_hsms(trial)


def sign_again(trial: Trial) -> None:
    """The private keys have been through a replacement and a backup."""
    verify_signature(trial, "EC")


def restore_without_hsm(trial: Trial) -> None:
    """Read the state of a restored cluster that has no HSM and so is free, and delete it."""
    original = trial.cluster()
    if not _restored_clusters(trial):
        if not trial.account.backups([trial.cluster_id]) and original["State"] != "ACTIVE":
            raise StepSkipped("the cluster is not activated, and has no backup")
        trial.wait_until("a backup is READY", lambda: bool(_ready_backup_ids(trial)))
        plain_aws.delete_restored_clusters(trial)  # the one that has tested an old address
        trial.require_room(hsms=0, clusters=2)
        backup_id = _ready_backup_ids(trial)[0]
        plain_aws.order_cluster(trial, HsmType=original["HsmType"], Mode=original["Mode"], SourceBackupId=backup_id)
    for _ in trial.attempts(STATE_SECONDS):
        state = next((cluster["State"] for cluster in _restored_clusters(trial)), "DELETED")
        if state != "CREATE_IN_PROGRESS":
            break
    is_known = state in _RESTORED_STATES
    says = f"a restored cluster without HSMs is {state}"
    if state == "CREATE_IN_PROGRESS":
        says += " after 30 minutes"
    trial.findings.add("restored-cluster", says, holds=is_known)
    plain_aws.delete_restored_clusters(trial)
    if not is_known:
        raise StepFailed("hsmctl would wait in vain for a restored cluster")


def test_restore(trial: Trial) -> None:
    """Without a configuration file of its own, `backup drill` buys two HSMs."""
    has_own_file = trial.findings.decisive("cli-config").verdict is Verdict.CONFIRMED
    trial.require_room(hsms=len(trial.hsms()) + (1 if has_own_file else 2), clusters=2)
    if not trial.is_restore_tested and not trial.resume():
        plain_aws.delete_restored_clusters(trial)
        if not has_own_file:  # a second cluster can be added only beside one that has its id
            trial.require_own_host()
            trial.host.configure_cli(f"--cluster-id {trial.cluster_id} --region {trial.account.region}")
        trial.change(f"backup drill --client {CLIENT}")
    trial.is_restore_tested = True
    trial.wait_until("the temporary cluster is deleted", lambda: not _restored_clusters(trial))


def _replaced_id(trial: Trial) -> str:
    """Choose the HSM once, so that a retry or the fallback replaces no second one."""
    trial.replaced_id = trial.replaced_id or trial.active_hsms()[0]["HsmId"]
    return trial.replaced_id


def _has_hsm(trial: Trial, hsm_id: str) -> bool:
    return any(hsm["HsmId"] == hsm_id for hsm in trial.hsms())


def _note_parked_hsms(trial: Trial) -> None:
    trial.parked_hsms = trial.parked_hsms or [hsm for hsm in trial.hsms() if hsm["State"] == "ACTIVE"]


def _restored_clusters(trial: Trial) -> list[Row]:
    return [cluster for cluster in trial.watch.look() if cluster.get("SourceBackupId")]


def _ready_backup_ids(trial: Trial) -> list[str]:
    backups = trial.account.backups([trial.cluster_id])
    return [backup["BackupId"] for backup in backups if backup["BackupState"] == "READY"]


def _order_at_old_address(trial: Trial) -> None:
    if trial.parked_hsms and not trial.hsms():
        trial.has_asked_for_address = True
        plain_aws.order_at_address(trial, trial.parked_hsms[0], trial.cluster_id)
        trial.settled_hsms()


def _try_old_address_in_new_cluster(trial: Trial) -> None:
    """A refusal refutes nothing, because AWS might keep an address for its own cluster. The clean-up follows soon."""
    if not trial.parked_hsms:
        return
    deleted_hsm = trial.parked_hsms[0]
    if len(trial.watch.look()) == 1:
        trial.require_room(hsms=1, clusters=2)
        plain_aws.order_cluster(trial, HsmType=trial.cluster()["HsmType"], Mode=trial.cluster()["Mode"])
    trial.wait_until("the new cluster is created", lambda: trial.watch.look()[1]["State"] == "UNINITIALIZED")

    def hsms() -> list[Row]:
        return hsms_of(trial.watch.look())

    if not hsms():
        plain_aws.order_at_address(trial, deleted_hsm, trial.watch.look()[1]["ClusterId"])
    trial.wait_until("the HSM is settled", lambda: all("PROGRESS" not in hsm["State"] for hsm in hsms()))
    is_reused = any(hsm["State"] == "ACTIVE" and hsm["EniIp"] == deleted_hsm["EniIp"] for hsm in hsms())
    says = f"{'an' if is_reused else 'no'} HSM of a new cluster got the address of a deleted one"
    trial.findings.add("old-address", says, holds=is_reused or None)


def _judge_orders(trial: Trial, *, has_asked: bool) -> None:
    """Note whether AWS gave old addresses back, and created both HSMs at once.

    New addresses refute the assumption only if an old one was asked for, by hsmctl (`has_asked`) or by a plain call,
    and AWS has created an HSM in that AZ.
    """
    addresses = {hsm["EniIp"] for hsm in trial.hsms()}
    reused = len(addresses & {hsm["EniIp"] for hsm in trial.parked_hsms})
    says = f"{reused} of {len(addresses)} new HSMs got the address of a deleted one"
    zones = {hsm["AvailabilityZone"] for hsm in trial.hsms()}
    is_zone_usable = any(hsm["AvailabilityZone"] in zones for hsm in trial.parked_hsms[:1])
    is_decided = reused or (is_zone_usable and (has_asked or trial.has_asked_for_address))
    trial.findings.add("old-address", says, holds=reused > 0 if is_decided else None)
    if trial.watch.most_in_creation > 1:
        trial.findings.add("parallel-hsms", "AWS created two HSMs at once", holds=True)
    else:
        trial.findings.add("parallel-hsms", "no two HSMs were seen in creation at once", holds=None)


def _count_keys_once(trial: Trial) -> None:
    """The change goes on if a plain cloudhsm-cli cannot list the keys."""
    if trial.keys_before is None:
        with trial.if_possible("key_list"):
            trial.keys_before = len(listed_coverages(trial))


def _check_application(trial: Trial) -> None:
    """Check that a program which starts now on the host finds both HSMs and every key."""
    keys = trial.keys_before
    if keys is None:
        raise StepSkipped("hsmctl has made the change, but a plain cloudhsm-cli cannot list the keys to check it")
    connected = connected_hsms(trial)
    complete = listed_coverages(trial).count("full")
    trial.seen["application"] = {"hsms": connected, "keys_before": keys, "keys_on_every_hsm": complete}
    if (connected, complete) != (2, keys):
        raise StepFailed(f"a plain cloudhsm-cli shows {complete} of {keys} keys on {connected} of 2 HSMs")
