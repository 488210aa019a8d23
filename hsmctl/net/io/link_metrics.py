"""Reads the last day's state of VPN tunnels and Direct Connect interfaces ("links") from CloudWatch.

`net links` turns the samples into the history of each link.

Sources: Site-to-Site VPN user guide, "Monitor tunnels using CloudWatch"; Direct Connect user guide, "Monitor with
CloudWatch".
"""

from collections.abc import Iterator, Sequence
from datetime import UTC, timedelta
from typing import Any

from hsmctl.aws.control_plane import pages
from hsmctl.aws.errors import aws_errors
from hsmctl.aws.metrics import Sample
from hsmctl.connection import Service
from hsmctl.net.io.account_sessions import AccountSessions
from hsmctl.net.rules.link_history import HOURS, PERIOD
from hsmctl.net.rules.links import Link, LinkKind


class LinkMetrics(Service):
    """Reads the metrics of links with cloudwatch:GetMetricData."""

    def samples(self, account: str, region: str, links: Sequence[Link]) -> dict[str, list[Sample]]:
        """Return the last day's samples by link name; `account` is empty for the context's own.

        Raises Denied if IAM does not allow cloudwatch:GetMetricData.

        Raises Unreachable if CloudWatch did not answer.
        """
        names_by_query: dict[str, str] = {}
        queries: list[dict[str, Any]] = []
        for link in links:
            for metric in _metrics(link):
                query_id = f"m{len(queries)}"
                names_by_query[query_id] = link.name
                statistic = {"Metric": metric, "Period": int(PERIOD.total_seconds()), "Stat": "Minimum"}
                queries.append({"Id": query_id, "MetricStat": statistic})
        now = self.clock.now()
        request = {"MetricDataQueries": queries, "StartTime": now - timedelta(hours=HOURS), "EndTime": now}
        client = self.use(AccountSessions).session(account).client("cloudwatch", region or None)
        samples: dict[str, list[Sample]] = {link.name: [] for link in links}
        with aws_errors("cloudwatch:GetMetricData"):
            for page in pages(client.get_metric_data, **request):
                for series in page["MetricDataResults"]:
                    for moment, value in zip(series["Timestamps"], series["Values"], strict=True):
                        sample = Sample(moment.replace(tzinfo=moment.tzinfo or UTC), value)
                        samples[names_by_query[series["Id"]]].append(sample)
        return samples


def _metrics(link: Link) -> Iterator[dict[str, Any]]:
    """Yield the CloudWatch metrics that show whether a link is up.

    CloudWatch matches dimensions exactly, so where their form is not confirmed, each possible form is requested.
    """
    if link.kind is LinkKind.VPN_TUNNEL:
        yield _metric("AWS/VPN", "TunnelState", TunnelIpAddress=link.tunnel)
        yield _metric("AWS/VPN", "TunnelState", VpnId=link.id, TunnelIpAddress=link.tunnel)
        return
    interface = {"ConnectionId": link.connection_id, "VirtualInterfaceId": link.id}
    yield _metric("AWS/DX", "ConnectionState", ConnectionId=link.connection_id)
    yield _metric("AWS/DX", "VirtualInterfaceBgpStatus", **interface)
    for family in (f"ipv{link.family}", f"IPv{link.family}"):
        yield _metric("AWS/DX", "VirtualInterfaceBgpStatus", **interface, IpAddressFamily=family)


def _metric(namespace: str, name: str, **dimensions: str) -> dict[str, Any]:
    named_values = [{"Name": key, "Value": value} for key, value in dimensions.items()]
    return {"Namespace": namespace, "MetricName": name, "Dimensions": named_values}
