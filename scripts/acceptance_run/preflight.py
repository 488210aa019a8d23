"""Prepares a run's folder, and checks everything that can be checked for free. It changes nothing outside."""

import secrets
import shutil
from functools import partial
from pathlib import Path

import tomlkit

from acceptance_run import limits
from acceptance_run.account import AWS_ERRORS, error_code, hsms_of, is_denial, is_under_test, tag_of
from acceptance_run.creation_steps import OWN_CA, cluster_up, install_packages
from acceptance_run.errors import Refused, StepFailed
from acceptance_run.limits import Quota
from acceptance_run.record import TAG
from acceptance_run.site import USUAL_SDK
from acceptance_run.trial import ADMIN_PASSWORD, CA, CLIENT, USER, USER_PASSWORD, Trial
from hsmctl.base.loopback import is_loopback
from hsmctl.base.private_files import write_private
from hsmctl.base.text_format import pluralize

_NO_CLUSTER = "cluster-aaaaaaaaaaa"
_NO_HSM = "hsm-aaaaaaaaaaa"


def check(trial: Trial) -> None:
    """Raise Refused unless the run can begin."""
    for program in ("ssh", "openssl"):
        if not shutil.which(program):
            raise Refused(f"{program} is not installed on this machine")
    for root in trial.record.site.hardware_roots:
        if not Path(root).is_file():
            raise Refused(f"{root} is no file; for the root certificates see: hsmctl help first-cluster")
    try:
        check_host(trial)
        _check_account(trial)
        _write_context(trial)
        _create_ca(trial)
        install_packages(trial, "--dry-run")
        trial.hsmctl(f"{cluster_up(trial)} {OWN_CA} --dry-run")
    except StepFailed as error:
        raise Refused(f"{error.says}:\n{error.output.strip()}\nThe full output: {trial.log_file}") from error


def describe_plan(trial: Trial) -> list[str]:
    """Return what the owner agrees to."""
    record = trial.record
    price = record.site.price
    others = [cluster for cluster in trial.account.clusters() if cluster["State"] != "DELETED"]
    lines = [
        f"In account {record.account_id}, {trial.account.region}, the run will create and then delete:",
        f"  the cluster {record.cluster_name} with 2 HSMs, and two temporary clusters",
        f"  6 or 7 HSMs in all, and at most {limits.MOST_HSMS} at a time",
        f"It will change the CloudHSM client's configuration on {record.site.host}, and put it back.",
        f"Time: about {limits.USUAL_HOURS} hours. After {limits.MOST_HOURS} hours it stops and cleans up.",
        f"Price: about {limits.USUAL_HSM_HOURS * price:.0f} USD, at {price:.2f} USD for one HSM and hour (--price).",
    ]
    if others:
        hsms = pluralize(len(hsms_of(others)), "HSM")
        lines.append(f"warning: the region has other clusters, with {hsms}. An empty account is safer.")
    lines += [
        f"warning: {cluster['ClusterId']} has the tag {TAG} of another run, and will be left alone."
        for cluster in others
        if tag_of(cluster)
    ]
    return lines


def check_host(trial: Trial) -> None:
    name = trial.record.site.host
    if is_under_test() and not is_loopback(f"http://{trial.host.address()}"):
        raise Refused("a test may start the acceptance run only against the lab")
    if missing := trial.host.missing():
        raise Refused(f"{name} lacks {' and '.join(missing)}; see: hsmctl help acceptance")
    if trial.host.served_clusters():
        raise Refused(
            f"{name} is configured for another cluster; use a host on which the Client SDK is newly installed"
        )


def _check_account(trial: Trial) -> None:
    trial.quota = _read_quota(trial)
    clusters = trial.account.clusters()
    trial.record.earlier_clusters = [cluster["ClusterId"] for cluster in clusters]
    if why := trial.quota.why_no_room(clusters, 0, limits.USUAL_HSMS, limits.MOST_CLUSTERS):
        raise Refused(f"{why}; use an empty account, or raise the quota")
    # AWS has no dry run, but it checks the permission before it looks for the cluster.
    requests = {
        "DeleteHsm": partial(trial.account.call, "delete_hsm", ClusterId=_NO_CLUSTER, HsmId=_NO_HSM),
        "ListTags": partial(trial.account.call, "list_tags", ResourceId=_NO_CLUSTER),
    }
    for action, request in requests.items():
        try:
            request()
        except AWS_ERRORS as error:
            if is_denial(error):
                fix = "attach the policy of: scripts/acceptance --policy"
                raise Refused(f"the clean-up needs cloudhsm:{action}, which is denied; {fix}") from error


def _read_quota(trial: Trial) -> Quota:
    try:
        quotas = trial.account.quotas()
    except AWS_ERRORS as error:
        code = error_code(error)
        holds = False if code == "NoSuchResourceException" else None
        trial.findings.add("quotas", "Service Quotas answered with an error", holds=holds, error=code)
        return Quota()
    clusters = quotas.get("L-4B16B391", quotas.get("clusters"))
    hsms = quotas.get("L-95BA35D1", quotas.get("hsms"))
    if clusters is None or hsms is None:
        trial.findings.add("quotas", "Service Quotas lacks the quota of clusters or HSMs", holds=False, names=[*quotas])
        return Quota()
    trial.findings.add("quotas", "Service Quotas has the quotas of clusters and HSMs", holds=True)
    return Quota(clusters, hsms)


def _write_context(trial: Trial) -> None:
    site = trial.record.site
    subnets = trial.account.call("describe_subnets", "ec2", SubnetIds=site.subnets)["Subnets"]
    by_zone = {subnet["AvailabilityZone"]: subnet["SubnetId"] for subnet in subnets}
    if len(by_zone) < 2 or len(by_zone) < len(subnets):
        raise Refused("the run needs subnets in two or more AZs, one in each; correct --subnet")
    client = {"name": CLIENT, "host": site.host, "source": site.source, "sudo": trial.host.needs_sudo()}
    if site.sdk != USUAL_SDK:
        client |= {"cli": site.cli, "config_folder": site.config_folder}
    context = {
        "emulator": trial.account.is_lab,
        "profile": site.profile,
        "region": trial.account.region,
        "account_id": trial.record.account_id,
        "price_per_hour": site.price,
        "hardware_roots": site.hardware_roots,
        "customer_ca": str(trial.folder / CA),
        "user": USER,
        **({"ssh_config": site.ssh_config} if site.ssh_config else {}),
        "password": {"file": str(trial.folder / USER_PASSWORD)},
        "passwords": {"admin": {"file": str(trial.folder / ADMIN_PASSWORD)}},
        "subnets": by_zone,
        "clients": [client],
    }
    write_private(trial.folder / "config.toml", tomlkit.dumps({"context": {"acceptance": context}}).encode())


def _create_ca(trial: Trial) -> None:
    write_private(trial.folder / "ca.passphrase", secrets.token_hex(16).encode())
    trial.openssl(
        f"req -x509 -newkey rsa:2048 -sha256 -days 3652 -subj '/CN=hsmctl acceptance run' -keyout ca.key -out {CA}"
        " -passout file:ca.passphrase"
    )
