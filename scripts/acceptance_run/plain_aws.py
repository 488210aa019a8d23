"""Changes the run's clusters with plain AWS calls. Each function reads them first, and buys only what is missing."""

from collections.abc import Callable, Sequence

from botocore.exceptions import ClientError

from acceptance_run.account import AWS_ERRORS, Row, error_code, hsms_of, is_denial, is_outage, may_have_arrived
from acceptance_run.errors import ConnectionLost, StepFailed
from acceptance_run.record import TAG
from acceptance_run.trial import CA, Trial
from acceptance_run.waiting import MINUTE

_APPEAR_SECONDS = 2 * MINUTE
"""How long an order whose answer was lost may take to appear in DescribeClusters."""
_INTERFACE_SECONDS = 10 * MINUTE
_PORTS = (2223, 2225)


def create_first_hsm(trial: Trial) -> None:
    if not trial.watch.look():
        trial.require_room(hsms=1)
        order_cluster(trial, HsmType="hsm2m.medium", Mode="FIPS")
    trial.wait_until("the cluster is created", lambda: trial.cluster()["State"] != "CREATE_IN_PROGRESS")
    scale(trial, 1)
    trial.wait_until("the cluster has a CSR", lambda: "ClusterCsr" in trial.cluster().get("Certificates", {}))
    with trial.if_possible("security_group"):  # hsmctl leaves the group of a cluster alone that it has not created
        admit_host(trial)


def initialize(trial: Trial) -> None:
    cluster = trial.cluster()
    if cluster["State"] == "UNINITIALIZED":
        (trial.folder / "cluster.csr").write_text(cluster["Certificates"]["ClusterCsr"])
        signed = trial.openssl(
            f"x509 -req -in cluster.csr -sha256 -days 3650 -CA {CA} -CAkey ca.key -passin file:ca.passphrase"
            " -CAcreateserial"
        )
        anchor = (trial.folder / CA).read_text()
        trial.account.call("initialize_cluster", ClusterId=trial.cluster_id, SignedCert=signed.out, TrustAnchor=anchor)
    trial.wait_until("the cluster is INITIALIZED", lambda: trial.cluster()["State"] in ("INITIALIZED", "ACTIVE"))


def admit_host(trial: Trial) -> None:
    """Open the HSMs' ports in the cluster's own security group for the spare host."""
    group_id = trial.cluster()["SecurityGroup"]
    for address_range in _host_ranges(trial):
        rule = {
            "IpProtocol": "tcp",
            "FromPort": _PORTS[0],
            "ToPort": _PORTS[1],
            "IpRanges": [{"CidrIp": address_range}],
        }
        try:
            trial.account.call("authorize_security_group_ingress", "ec2", GroupId=group_id, IpPermissions=[rule])
        except ClientError as error:
            if error_code(error) != "InvalidPermission.Duplicate":
                raise


def scale(trial: Trial, count: int, *, replacing: str = "") -> None:
    """Give the cluster so many ACTIVE HSMs. The HSM `replacing` does not count, and is deleted after the others exist.

    An HSM that AWS could not create is deleted first.
    """
    _delete_hsms(trial, [hsm for hsm in trial.settled_hsms() if hsm["State"] != "ACTIVE"])
    for _ in range(count):
        hsms = trial.settled_hsms()
        staying = [hsm for hsm in hsms if hsm["HsmId"] != replacing]
        if len(staying) < count:
            trial.require_room(hsms=len(hsms) + 1)
            _order_hsm_in_any_zone(trial, [hsm["AvailabilityZone"] for hsm in staying])
    hsms = trial.settled_hsms()
    working = [hsm for hsm in hsms if hsm["State"] == "ACTIVE" and hsm["HsmId"] != replacing]
    if len(working) < count:
        raise StepFailed("AWS could not create an HSM")
    _delete_hsms(trial, [hsm for hsm in hsms if hsm not in working[:count]])
    trial.wait_for_hsms(count)


def order_at_address(trial: Trial, deleted_hsm: Row, cluster_id: str) -> None:
    """Order an HSM for an empty cluster at the address of a deleted one, if AWS accepts that."""
    for _ in trial.attempts(_INTERFACE_SECONDS):
        if not trial.account.interfaces("network-interface-id", deleted_hsm["EniId"]):
            break
    trial.require_room(hsms=1)
    zone = deleted_hsm["AvailabilityZone"]
    _try_to_order_hsm(trial, ClusterId=cluster_id, AvailabilityZone=zone, IpAddress=deleted_hsm["EniIp"])


def order_cluster(trial: Trial, **request: object) -> None:
    """Order a cluster with the run's tag. The shortest retention ends the backups that a clean-up misses."""
    tags = [{"Key": TAG, "Value": trial.record.run_id}]
    if "SourceBackupId" not in request:
        tags.append({"Key": "Name", "Value": trial.record.cluster_name})
    retention = {"Type": "DAYS", "Value": "7"}
    request |= {"SubnetIds": trial.record.site.subnets, "TagList": tags, "BackupRetentionPolicy": retention}
    _order(trial, "create_cluster", request, lambda: {cluster["ClusterId"] for cluster in trial.watch.look()})


def delete_restored_clusters(trial: Trial) -> None:
    """Delete all of the run's clusters but its first."""

    def are_gone() -> bool:
        restored = [cluster for cluster in trial.watch.look() if cluster["ClusterId"] != trial.cluster_id]
        for cluster in restored:
            for hsm in hsms_of([cluster]):
                if "PROGRESS" not in hsm["State"]:
                    trial.account.call("delete_hsm", ClusterId=cluster["ClusterId"], HsmId=hsm["HsmId"])
            if not hsms_of([cluster]) and cluster["State"] != "DELETE_IN_PROGRESS":
                trial.account.call("delete_cluster", ClusterId=cluster["ClusterId"])
        return not restored

    trial.wait_until("the restored cluster is deleted", are_gone)


def _host_ranges(trial: Trial) -> list[str]:
    source = trial.record.site.source
    if not source.startswith(("i-", "eni-")):
        return [source if "/" in source else f"{source}/32"]
    name = "attachment.instance-id" if source.startswith("i-") else "network-interface-id"
    return [f"{interface['PrivateIpAddress']}/32" for interface in trial.account.interfaces(name, source)]


def _delete_hsms(trial: Trial, hsms: Sequence[Row]) -> None:
    for hsm in hsms:
        trial.account.call("delete_hsm", ClusterId=trial.cluster_id, HsmId=hsm["HsmId"])
        trial.wait_until("the HSM is deleted", lambda: all(other["HsmId"] != hsm["HsmId"] for other in trial.hsms()))  # noqa: B023


def _order_hsm_in_any_zone(trial: Trial, used_zones: Sequence[str]) -> None:
    """Prefer the AZ with the fewest HSMs. One that AWS refuses must not end the run."""
    *preferred_zones, last_zone = sorted(sorted(trial.cluster()["SubnetMapping"]), key=used_zones.count)
    if not any(_try_to_order_hsm(trial, AvailabilityZone=zone) for zone in preferred_zones):
        _order_hsm(trial, AvailabilityZone=last_zone)


def _try_to_order_hsm(trial: Trial, **request: object) -> bool:
    """Return whether AWS accepts the order. It does not document the codes for a full AZ or an address in use."""
    try:
        _order_hsm(trial, **request)
    except ClientError as error:
        if is_outage(error) or is_denial(error):
            raise
        trial.seen["order_refused_with"] = error_code(error)
        return False
    return True


def _order_hsm(trial: Trial, **request: object) -> None:
    request.setdefault("ClusterId", trial.cluster_id)
    _order(trial, "create_hsm", request, lambda: {hsm["HsmId"] for hsm in hsms_of(trial.watch.look())})


def _order(trial: Trial, operation: str, request: dict[str, object], read_ids: Callable[[], set[str]]) -> None:
    """Send an order once, and return when AWS lists what it has made. A lost answer is looked up."""
    ids_before = read_ids()
    try:
        trial.account.order(operation, **request)
    except AWS_ERRORS as error:
        if not may_have_arrived(error):
            raise
        if not _appears(trial, lambda: bool(read_ids() - ids_before)):
            raise ConnectionLost("AWS neither answered an order nor carried it out", str(error)) from error
    else:
        if not _appears(trial, lambda: bool(read_ids() - ids_before)):
            raise StepFailed("AWS does not list what it has accepted an order for")


def _appears(trial: Trial, is_listed: Callable[[], bool]) -> bool:
    """Look for the result of an order. An outage must not end the search, or a retry could order again."""
    while True:
        try:
            return any(is_listed() for _ in trial.attempts(_APPEAR_SECONDS))
        except AWS_ERRORS as error:
            if not is_outage(error):
                raise
            trial.outages.wait()
