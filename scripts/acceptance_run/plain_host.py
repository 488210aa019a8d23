"""Finishes with the Client SDK's own tools what `cluster up` has left undone: the host, the activation, the user."""

import json
import secrets

from acceptance_run import plain_aws
from acceptance_run.errors import StepFailed
from acceptance_run.trial import ADMIN_PASSWORD, CA, USER, USER_PASSWORD, Trial
from acceptance_run.waiting import MINUTE
from hsmctl.base.private_files import write_private

_LAG_SECONDS = 3 * MINUTE
"""How long AWS may still show a cluster as INITIALIZED that hsmctl has activated."""


def set_up_host(trial: Trial) -> None:
    if trial.is_up:
        return
    trial.seen["done_by"] = "plain configure-cli"
    plain_aws.admit_host(trial)
    _configure(trial)


def activate(trial: Trial) -> None:
    if _is_active(trial):
        return
    trial.require_own_host()
    answer = trial.host.set_password("cluster activate", _password(trial, ADMIN_PASSWORD))
    if not answer["error_code"]:
        trial.seen["done_by"] = "plain cloudhsm-cli"
        trial.wait_until("the cluster is ACTIVE", lambda: _is_active(trial))
    elif not any(_is_active(trial) for _ in trial.attempts(_LAG_SECONDS)):
        raise StepFailed("cloudhsm-cli refused cluster activate", str(answer.get("data")))


def create_user(trial: Trial) -> None:
    """The user is looked for among all values of `user list`, whose members may have other names than documented."""
    if trial.is_up:
        return
    trial.require_own_host()
    if f'"{USER}"' in json.dumps(trial.host.cli("user list")):
        return
    trial.seen["done_by"] = "plain cloudhsm-cli"
    line = f"user create --username {USER} --role crypto-user"
    answer = trial.host.set_password(line, _password(trial, USER_PASSWORD), _password(trial, ADMIN_PASSWORD))
    if answer["error_code"]:
        raise StepFailed("cloudhsm-cli refused user create", str(answer.get("data")))


def follow_hsms(trial: Trial) -> None:
    """Give the host the addresses of HSMs that plain AWS calls have created."""
    with trial.if_possible("host_update"):
        _configure(trial)


def _configure(trial: Trial) -> None:
    addresses = [hsm["EniIp"] for hsm in trial.hsms() if hsm["State"] == "ACTIVE"]
    trial.require_own_host()
    trial.host.connect_to(addresses, (trial.folder / CA).read_text())


def _is_active(trial: Trial) -> bool:
    return bool(trial.cluster()["State"] in ("ACTIVE", "DEGRADED"))


def _password(trial: Trial, name: str) -> str:
    """Return the password in one of the run's files. hsmctl may not have got as far as writing it."""
    path = trial.folder / name
    if not path.exists():
        write_private(path, secrets.token_hex(12).encode())
    return path.read_text().strip()
