"""Reads the AWS account with boto3, so that neither a verdict nor the clean-up depends on hsmctl's reading."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

import boto3
import botocore.session
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from acceptance_run.errors import Refused
from acceptance_run.record import TAG, Record
from acceptance_run.site import Site
from hsmctl.aws.cluster import DRILL_TAG
from hsmctl.base.loopback import is_loopback

Row = Mapping[str, Any]
"""A cluster, HSM or backup as AWS describes it."""
AWS_ERRORS = (BotoCoreError, ClientError)
_SERVICES = ("cloudhsmv2", "cloudwatch", "ec2", "logs", "service-quotas", "sts")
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
    """One region of the account. Creating it sends no request."""

    def __init__(self, site: Site) -> None:
        profile = botocore.session.Session(profile=site.profile)
        session = boto3.Session(botocore_session=profile, region_name=site.region or None)
        self._clients: dict[str, Any] = {
            name: session.client(name, config=client_config(profile, name)) for name in _SERVICES
        }
        self.is_lab = is_emulated([client.meta.endpoint_url for client in self._clients.values()])
        self.region = str(session.region_name)
        self.cloudhsm = self._clients["cloudhsmv2"]
        self.ec2 = self._clients["ec2"]

    def account_id(self) -> str:
        return str(self._clients["sts"].get_caller_identity()["Account"])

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

    def metric(self, hsm: Row, name: str) -> list[int]:
        """Return an HSM's values, one for each minute that has one, oldest first."""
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
        return [int(value) for result in results for value in result.get("Values", ())]

    def first_log_entries(self, hsm: Row, count: int) -> list[str]:
        """Return the oldest entries of an HSM's audit log; none if it has no log yet."""
        try:
            answer = self._clients["logs"].filter_log_events(
                logGroupName=f"/aws/cloudhsm/{hsm['ClusterId']}", logStreamNames=[hsm["HsmId"]], limit=count
            )
        except ClientError as error:
            if error_code(error) != "ResourceNotFoundException":
                raise
            return []
        return [event["message"] for event in answer["events"]]

    def _rows(self, service: str, operation: str, member: str, **request: object) -> list[Row]:
        pages = self._clients[service].get_paginator(operation).paginate(**request)
        return [row for page in pages for row in page.get(member, ())]
