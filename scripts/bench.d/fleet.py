"""Prometheus scrapes three exporters over 10, 100 and 1,000 clusters; then an HSM fails while another region hangs.

Needs `prometheus` and `promtool`, and takes about twenty minutes: all intervals are the defaults. The clusters are rows
behind the lab's gateway, in ten regions, each with two HSMs and seven backups.

    scripts/bench fleet [SIZE...]
"""

import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests"))

from support.initialization.certificates import root  # noqa: E402

from hsmctl.lab.aws.gateway import Gateway, GatewayCredentials, serve  # noqa: E402
from hsmctl.lab.aws.protocol import AwsRequest, AwsResponse  # noqa: E402
from hsmctl.lab.aws.router import Router  # noqa: E402
from hsmctl.lab.aws.sts import Sts  # noqa: E402

HSMCTL = str(ROOT / ".venv" / "bin" / "hsmctl")
ACCOUNT = "111122223333"
REGIONS = [
    f"{area}-{number}" for area in ("us-east", "us-west", "eu-west", "eu-central", "ap-south") for number in (1, 2)
]
HUNG, CERTIFICATE = REGIONS[-1], root("cluster", datetime.now(UTC)).pem
VALUES = {"HsmUnhealthy": 0, "HsmUsersAvailable": 1_020}
type Document = dict[str, Any]
type Query = Callable[[str], list[Document]]
"""Asks Prometheus."""


class Cloud:
    """CloudHSM, CloudWatch and KMS, as far as an exporter asks them."""

    def __init__(self, size: int) -> None:
        self.ids = {
            name: [f"cluster-{n:011d}" for n in range(at, size, len(REGIONS))] for at, name in enumerate(REGIONS)
        }
        self.calls, self.sick, self.hung = [], set(), set()

    def before(self, service: str, operation: str, region: str) -> None:
        self.calls.append((time.monotonic(), region, service, operation))
        if region in self.hung:
            threading.Event().wait()

    def answer(self, call: AwsRequest) -> AwsResponse:
        found = getattr(self, call.operation)(json.loads(call.body), call.region)
        return AwsResponse(body=json.dumps(found).encode(), content_type="application/x-amz-json-1.1")

    def DescribeClusters(self, asked: Document, region: str) -> Document:
        ids, at = asked["Filters"].get("clusterIds") or self.ids[region], int(asked.get("NextToken", 0))
        more = {"NextToken": str(at + 25)} if ids[at + 25 :] else {}
        return {"Clusters": [cluster(name, region) for name in ids[at : at + 25]], **more}

    def DescribeBackups(self, asked: Document, _: str) -> Document:
        ready = {"BackupState": "READY", "ClusterId": asked["Filters"]["clusterIds"][0]}
        days = [{"BackupId": f"backup-{day}", "CreateTimestamp": time.time() - 86_400 * day} for day in range(7)]
        return {"Backups": [ready | day for day in days]}

    def DescribeCustomKeyStores(self, *_: object) -> Document:
        return {"CustomKeyStores": []}

    def GetMetricData(self, asked: Document, _: str) -> Document:
        return {"MetricDataResults": [self.series(query) for query in asked["MetricDataQueries"]]}

    def series(self, query: Document) -> Document:
        metric, now = query["MetricStat"]["Metric"], time.time() // 60 * 60
        sick = metric["MetricName"] == "HsmUnhealthy" and metric["Dimensions"][1]["Value"] in self.sick
        values = [1 if sick else VALUES.get(metric["MetricName"], 40)] * 15
        return {"Id": query["Id"], "Timestamps": [now - 60 * n for n in range(15)], "Values": values}


def cluster(name: str, region: str) -> Document:
    hsms = [{"HsmId": f"hsm-{zone}{name[-10:]}", "State": "ACTIVE", "AvailabilityZone": region + zone} for zone in "ab"]
    kind = {"State": "ACTIVE", "HsmType": "hsm2m.medium", "Certificates": {"ClusterCertificate": CERTIFICATE}}
    return {"ClusterId": name, "Hsms": hsms, **kind}


def main() -> None:
    sizes = [*map(int, sys.argv[1:])] or [10, 100, 1_000]
    for size in sizes:
        with tempfile.TemporaryDirectory(prefix="hsmctl-fleet-") as folder, ExitStack() as stack:
            os.chdir(folder)
            cloud = Cloud(size)
            stack.enter_context(emulated(cloud))
            pids, query = start(stack)
            measure(size, cloud, pids, query)
            if size == sizes[-1]:
                break_things(cloud, query)


@contextmanager
def emulated(cloud: Cloud) -> Iterator[None]:
    services = {"cloudhsm": cloud, "monitoring": cloud, "kms": cloud, "sts": Sts(ACCOUNT)}
    credentials = GatewayCredentials(access_key_id="LABFLEET", control_token="none")  # noqa: S106 - not used
    server = serve(Gateway(Router(services=services, before=cloud.before), credentials, {}), "127.0.0.1")
    threading.Thread(target=server.serve_forever, daemon=True).start()
    Path("secret").touch(0o600)
    Path("secret").write_text("not-checked")
    context = {"kind": "lab", "region": REGIONS[0], "account_id": ACCOUNT, "access_key_id": "LABFLEET"}
    context |= {"secret_access_key_file": "secret", "endpoint_url": f"http://127.0.0.1:{server.port}"}
    Path("context.toml").write_text("[context.lab]\n" + "".join(f'{key} = "{text}"\n' for key, text in context.items()))
    os.environ |= {"HSMCTL_LAB_HOME": ".", "HSMCTL_STATE_HOME": "state", "AWS_EC2_METADATA_DISABLED": "true"}
    yield
    server.shutdown()


def start(stack: ExitStack) -> tuple[list[int], Query]:
    """Start the exporters and Prometheus; returns the exporters' process ids and a function that asks Prometheus."""
    *exporters, prometheus = (free_address() for _ in range(4))
    serving = f"{HSMCTL} metrics serve --probe-only --regions {','.join(REGIONS)} --exporters {','.join(exporters)}"
    pids = [stack.enter_context(running(f"{serving} --listen {each}", f"{each}/metrics")) for each in exporters]
    subprocess.run([HSMCTL, "metrics", "rules", "--out", "rules.yml"], check=True, capture_output=True)
    jobs = [
        {"job_name": "hsmctl", "http_sd_configs": [{"url": f"http://{exporters[0]}/targets"}]},
        {"job_name": "hsmctl-exporters", "static_configs": [{"targets": exporters}]},
    ]
    Path("prometheus.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "scrape_configs": jobs}))
    print("promtool:", subprocess.check_output(["promtool", "check", "rules", "rules.yml"], text=True).split("\n")[1])
    line = f"prometheus --config.file prometheus.yml --storage.tsdb.path data --web.listen-address {prometheus}"
    stack.enter_context(running(line, f"{prometheus}/-/ready"))
    return pids, lambda text: json.loads(page(f"{prometheus}/api/v1/query?{urlencode({'query': text})}"))["data"][
        "result"
    ]


def measure(size: int, cloud: Cloud, pids: list[int], query: Query) -> None:
    first = until(lambda: number(query("count(hsmctl_cluster_level == 0)")) == size)
    starting = len(cloud.calls)
    time.sleep(60)
    calls, cpu = len(cloud.calls), sum(map(cpu_seconds, pids))
    time.sleep(120)
    kinds = {name: each / 2 for name, each in Counter(call[3] for call in cloud.calls[calls:]).items()}
    busiest = max(Counter((at // 5, region, service) for at, region, service, _ in cloud.calls).values()) / 5
    shares = [number([each]) for each in query("sum by (instance) (hsmctl_probed_clusters)")]
    print(f"{size} clusters, shared as {shares}: all ok in Prometheus after {first:.0f} s and {starting} requests")
    print(f"  then {sum(kinds.values()):.0f} requests a minute {kinds}; at most {busiest:.1f} a second to one quota")
    print(f"  {(sum(map(cpu_seconds, pids)) - cpu) / 2:.1f} CPU seconds a minute; peak MiB {[*map(peak_memory, pids)]}")
    print(f"  {others(query)}; {len(query('ALERTS'))} alerts", flush=True)


def break_things(cloud: Cloud, query: Query) -> None:
    cloud.hung.add(HUNG)
    cloud.sick.add("hsm-a0000000000")
    firing = 'ALERTS{alertname="CloudHsmHsmFailed",alertstate="firing"}'
    print(f"{HUNG} hangs and an HSM fails: after {until(lambda: query(firing)):.0f} s {query(firing)[0]['metric']}")
    until(lambda: len(query('ALERTS{alertname="HsmctlNotRead"}')) == len(cloud.ids[HUNG]))
    alerts = Counter((each["metric"]["alertname"], each["metric"].get("region")) for each in query("ALERTS"))
    print(f"  {others(query)}; pending or firing: {dict(alerts)}")
    panels = json.loads(subprocess.check_output([HSMCTL, "metrics", "dashboard"]))["panels"]
    filled = sum(bool(query(re.sub(r"\$[a-z]+", ".*", panel["targets"][0]["expr"]))) for panel in panels)
    print(f"  {filled} of {len(panels)} queries of the dashboard have data")


def others(query: Query) -> str:
    """How fast and how fresh the regions are that never hang."""
    chosen = f'{{job="hsmctl",instance!~".*{HUNG}.*"}}'
    median, slow = (1000 * number(query(f"quantile({part}, scrape_duration_seconds{chosen})")) for part in (0.5, 0.99))
    age, up = number(query(f"max(hsmctl_collection_age_seconds{chosen})")), number(query(f"avg(up{chosen})"))
    return (
        f"outside {HUNG}: scrapes {median:.1f} ms, 99 % within {slow:.0f} ms, {up:.0%} up, data at most {age:.0f} s old"
    )


@contextmanager
def running(line: str, ready: str) -> Iterator[int]:
    with Path("log").open("a") as log, subprocess.Popen(line.split(), stderr=log) as process:
        try:
            until(lambda: page(ready))
            yield process.pid
        finally:
            process.terminate()


def until(reached: Callable[[], object]) -> float:
    """The seconds until a condition is true."""
    began = time.monotonic()
    while time.monotonic() - began < 600:
        with suppress(OSError):
            if reached():
                return time.monotonic() - began
        time.sleep(2)
    sys.exit(f"it took too long\n{Path('log').read_text()[-3000:]}")


def page(address: str) -> bytes:
    with urlopen(f"http://{address}", timeout=30) as answer:
        return answer.read()


def number(result: list[Document]) -> float:
    return float(result[0]["value"][1]) if result else 0.0


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def cpu_seconds(pid: int) -> float:
    return sum(map(int, Path(f"/proc/{pid}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")


def peak_memory(pid: int) -> int:
    return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) // 1024


if __name__ == "__main__":
    main()
