"""Reads the AWS account with boto3, so that neither a verdict nor the clean-up depends on hsmctl's reading."""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

import boto3
import botocore.session
from botocore.config import Config
from botocore.exceptions import (
    BotoCoreError,
    ClientError,
    ConnectTimeoutError,
    EndpointConnectionError,
    HTTPClientError,
    ProxyConnectionError,
)
from botocore.exceptions import ConnectionError as BotoConnectionError
from botocore.loaders import create_loader
from botocore.parsers import ResponseParserError

from acceptance_run.errors import Refused, SignInFailed
from acceptance_run.record import TAG, Record
from acceptance_run.site import Site
from hsmctl.aws.cluster import DRILL_TAG
from hsmctl.aws.errors import EXPIRED, EXPIRED_OR_SKEWED, UNKNOWN_KEY
from hsmctl.base.loopback import is_loopback

type Row = Mapping[str, Any]
"""A cluster, HSM or backup as AWS describes it."""
AWS_ERRORS = (BotoCoreError, ClientError, ResponseParserError, SignInFailed)
_STALE_CREDENTIALS = EXPIRED | UNKNOWN_KEY | {EXPIRED_OR_SKEWED}
_NOT_SENT = (ConnectTimeoutError, EndpointConnectionError, ProxyConnectionError)
_NO_ANSWER = (BotoConnectionError, HTTPClientError, ResponseParserError)
_UNUSABLE_PROFILE = (OSError, RuntimeError, ValueError)
"""What botocore raises if a credential process is missing, prints no JSON, or returns expired keys."""
_ORDERS = "orders"
"""The name of a second client for CloudHSM, which repeats no request."""
_SERVICES = ("cloudhsmv2", "cloudtrail", "cloudwatch", "ec2", "logs", "service-quotas", "sts")
_METRIC_SPAN = timedelta(hours=6)


def is_under_test() -> bool:
    return "PYTEST_CURRENT_TEST" in os.environ


def error_code(error: Exception) -> str:
    """Return AWS's code of an error, or the name of botocore's."""
    if isinstance(error, ClientError):
        return str(error.response.get("Error", {}).get("Code", ""))
    return type(error).__name__


def is_denial(error: Exception) -> bool:
    return any(word in error_code(error) for word in ("AccessDenied", "UnauthorizedOperation"))


def is_outage(error: Exception) -> bool:
    """Return whether an error comes from the connection, the credentials or a busy AWS, and not from the request."""
    is_refused_for_now = error_code(error) in _STALE_CREDENTIALS or "Throttl" in error_code(error)
    return isinstance(error, (SignInFailed, *_NO_ANSWER)) or is_refused_for_now or _status(error) in (502, 503, 504)


def may_have_arrived(error: Exception) -> bool:
    """Return whether AWS may have carried out a request that ended with this error."""
    return _status(error) >= 500 or (isinstance(error, _NO_ANSWER) and not isinstance(error, _NOT_SENT))


def _status(error: Exception) -> int:
    if isinstance(error, ClientError):
        return int(error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0))
    return 0


def hsms_of(clusters: Iterable[Row]) -> list[Row]:
    """Return the HSMs that are billed and count against the quota, which includes those in deletion."""
    return [hsm for cluster in clusters for hsm in cluster.get("Hsms", ()) if hsm.get("State") != "DELETED"]


def tag_of(cluster: Row, key: str = TAG) -> str:
    return next((str(tag["Value"]) for tag in cluster.get("TagList", ()) if tag["Key"] == key), "")


def is_emulated(endpoints: Sequence[str]) -> bool:
    """Return whether these endpoints are a lab's. Raise Refused if only some are, or if a test names others."""
    are_local = {is_loopback(endpoint) for endpoint in endpoints}
    if len(are_local) > 1:
        raise Refused("some AWS endpoints are on this machine and some are not; correct endpoint_url in the profile")
    if False in are_local and is_under_test():
        raise Refused("a test may start the acceptance run only against the lab")
    return True in are_local


def client_config(profile: botocore.session.Session, service: str) -> Config:
    config = Config(retries={"mode": "standard", "total_max_attempts": 5}, connect_timeout=10, read_timeout=60)
    if service == "cloudhsmv2" and profile.get_config_variable("use_fips_endpoint"):
        return config.merge(Config(use_dualstack_endpoint=True))  # it has no other FIPS endpoint
    return config


class Account:
    """One region of the account. It works after `sign_in`."""

    def __init__(self, site: Site, account_id: str = "") -> None:
        """Without `account_id`, the first sign-in decides which account it is."""
        self.profile = site.profile
        self.region = site.region
        self.account_id = account_id
        self._models = create_loader()
        self._clients: dict[str, Any] = {}
        self.is_lab = False

    def sign_in(self) -> None:
        """Read the profile's credentials anew, and use them if they lead to the account. Raise SignInFailed if not.

        The clients get a copy of the credentials. botocore would renew them unseen, perhaps for another account, in
        which the clean-up would find nothing.
        """
        try:
            profile = botocore.session.Session(profile=self.profile)
            profile.register_component("data_loader", self._models)
            session = boto3.Session(botocore_session=profile, region_name=self.region or None)
            if not self._clients:
                endpoints = [client.meta.endpoint_url for client in _create_clients(session, profile).values()]
                self.is_lab = is_emulated(endpoints)
            credentials = session.get_credentials()
            if credentials is None:
                raise SignInFailed(f"the profile {self.profile} has no credentials")
            keys = credentials.get_frozen_credentials()
            profile.set_credentials(str(keys.access_key), str(keys.secret_key), keys.token)
            clients = _create_clients(session, profile)
            account_id = str(clients["sts"].get_caller_identity()["Account"])
        except (BotoCoreError, ClientError, ResponseParserError, *_UNUSABLE_PROFILE) as error:
            raise SignInFailed(str(error)) from error
        if self.account_id not in ("", account_id):
            raise SignInFailed(f"the profile {self.profile} leads to another account")
        self.account_id = account_id
        self.region = str(session.region_name)
        self._clients = clients

    @property
    def outage_fix(self) -> str:
        return f"next: restore the connection, or renew the credentials of the profile {self.profile}"

    def call(self, operation: str, service: str = "cloudhsmv2", **request: object) -> Row:
        """Send a request that may be repeated."""
        answer: Row = self._with_valid_credentials(lambda: getattr(self._clients[service], operation)(**request))
        return answer

    def order(self, operation: str, **request: object) -> None:
        """Send a request to CloudHSM that buys something. It is not repeated if its answer is lost."""
        self.call(operation, _ORDERS, **request)

    def clusters(self) -> list[Row]:
        """Return all clusters, also deleted ones."""
        return self._rows("cloudhsmv2", "describe_clusters", "Clusters")

    def backups(self, cluster_ids: Sequence[str]) -> list[Row]:
        """Return the backups of these clusters. The answer is filtered again, because they may get deleted."""
        if not cluster_ids:
            return []
        backups = self._rows("cloudhsmv2", "describe_backups", "Backups", Filters={"clusterIds": list(cluster_ids)})
        return [backup for backup in backups if backup.get("ClusterId") in cluster_ids]

    def own_clusters(self, record: Record, clusters: Sequence[Row]) -> list[Row]:
        """Return those of the clusters that the run has made and that still exist, and add new ones to the record.

        They are in its record, have its tag, or are restore tests of its backups. Any other cluster from such a backup
        is somebody else's.
        """
        unknown = [cluster for cluster in clusters if cluster["ClusterId"] not in record.clusters]
        found = [cluster for cluster in unknown if tag_of(cluster) == record.run_id]
        record.clusters += [cluster["ClusterId"] for cluster in found]
        drills = [cluster for cluster in unknown if tag_of(cluster, DRILL_TAG) and cluster not in found]
        restored = [cluster for cluster in drills if cluster.get("SourceBackupId")]
        if restored:
            backup_ids = {backup["BackupId"] for backup in self.backups(record.clusters)}
            record.clusters += [
                cluster["ClusterId"] for cluster in restored if cluster["SourceBackupId"].split("/")[-1] in backup_ids
            ]
        own = [cluster for cluster in clusters if cluster["ClusterId"] in record.clusters]
        groups = {cluster["SecurityGroup"] for cluster in own if cluster.get("SecurityGroup")}
        if new_groups := sorted(groups - {*record.security_groups}):
            record.security_groups += new_groups
        if new_groups or any(cluster in unknown for cluster in own):
            record.save_if_possible()
        return [cluster for cluster in own if cluster["State"] != "DELETED"]

    def quotas(self) -> dict[str, int]:
        """Return CloudHSM's quotas, by their codes and by their names in lower case."""
        quotas = self._rows("service-quotas", "list_service_quotas", "Quotas", ServiceCode="cloudhsm")
        return {
            name: int(quota["Value"])
            for quota in quotas
            if "Value" in quota
            for name in (quota.get("QuotaCode", ""), quota.get("QuotaName", "").lower())
        }

    def interfaces(self, filter_name: str, value: str) -> list[Row]:
        filters = [{"Name": filter_name, "Values": [value]}]
        return self._rows("ec2", "describe_network_interfaces", "NetworkInterfaces", Filters=filters)

    def events(self, name: str) -> list[Row]:
        """Return CloudTrail's newest events of an operation."""
        attributes = [{"AttributeKey": "EventName", "AttributeValue": name}]
        return list(self.call("lookup_events", "cloudtrail", LookupAttributes=attributes)["Events"])

    def metric(self, hsm: Row, name: str) -> list[int]:
        """Return an HSM's values, one for each minute that has one, oldest first."""
        return list(self.metric_by_time(hsm, name).values())

    def metric_by_time(self, hsm: Row, name: str) -> dict[datetime, int]:
        dimensions = [{"Name": member, "Value": hsm[member]} for member in ("ClusterId", "HsmId")]
        metric = {"Namespace": "AWS/CloudHSM", "MetricName": name, "Dimensions": dimensions}
        now = datetime.now(UTC)
        results = self._rows(
            "cloudwatch",
            "get_metric_data",
            "MetricDataResults",
            MetricDataQueries=[{"Id": "values", "MetricStat": {"Metric": metric, "Period": 60, "Stat": "Maximum"}}],
            StartTime=now - _METRIC_SPAN,
            EndTime=now,
            ScanBy="TimestampAscending",
        )
        return {
            at: int(value)
            for result in results
            for at, value in zip(result.get("Timestamps", ()), result.get("Values", ()), strict=True)
        }

    def first_log_entries(self, hsm: Row, count: int) -> list[str]:
        """Return the oldest entries of an HSM's audit log; none if it has no log yet."""
        try:
            events = self._rows(
                "logs",
                "filter_log_events",
                "events",
                logGroupName=f"/aws/cloudhsm/{hsm['ClusterId']}",
                logStreamNames=[hsm["HsmId"]],
                PaginationConfig={"MaxItems": count, "PageSize": count},
            )
        except ClientError as error:
            if error_code(error) != "ResourceNotFoundException":
                raise
            return []
        return [event["message"] for event in events]

    def _rows(self, service: str, operation: str, member: str, **request: object) -> list[Row]:
        def read() -> list[Row]:
            pages = self._clients[service].get_paginator(operation).paginate(**request)
            return [row for page in pages for row in page.get(member, ())]

        return self._with_valid_credentials(read)

    def _with_valid_credentials[Answer](self, send: Callable[[], Answer]) -> Answer:
        try:
            return send()
        except ClientError as error:
            if error_code(error) not in _STALE_CREDENTIALS:
                raise
        self.sign_in()
        return send()


def _create_clients(session: boto3.Session, profile: botocore.session.Session) -> dict[str, Any]:
    clients = {name: session.client(name, config=client_config(profile, name)) for name in _SERVICES}
    once = Config(retries={"mode": "standard", "total_max_attempts": 1})
    clients[_ORDERS] = session.client("cloudhsmv2", config=client_config(profile, "cloudhsmv2").merge(once))
    return clients
