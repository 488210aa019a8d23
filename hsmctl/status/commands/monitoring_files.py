"""The commands `metrics rules`, `dashboard` and `container`, which print files for monitoring.

They give alert rules for Prometheus (or alarms for CloudWatch), a Grafana dashboard, and a Containerfile for the
exporter. Nothing is deployed: each command prints its text, or writes it with `--out`.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.command import AwsCommand
from hsmctl.base.errors import ExitCode, NotFound, UsageError
from hsmctl.base.json_encoding import json_text
from hsmctl.base.output_files import STANDARD_OUTPUT, FileKind, write_output
from hsmctl.cli.parameters import Completed, OutputPath, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.status.rules.cloudwatch import LARGEST_DIRECT_TEMPLATE, MOST_CLUSTERS, alarm_template
from hsmctl.status.rules.dashboard import dashboard
from hsmctl.status.rules.rules_file import rules_file

_RULES = rb"groups:\s+- name: hsmctl\s|# Prometheus rules for hsmctl"
_DASHBOARD = rb'\{\s*"uid": "hsmctl"'
_TARGETS = rb'\[\s*(\]\s*\Z|\{\s*"targets":.*"/probe")'
_MANIFEST = rb"# A Kubernetes (CronJob|Deployment) for hsmctl"
_ALARMS = rb'\{\s*"Description": "CloudHSM alarms of hsmctl"'
_FILE = FileKind(
    earlier=b"|".join((_RULES, _ALARMS, _DASHBOARD, _TARGETS, rb"# In a checkout of hsmctl", _MANIFEST)), mode=0o644
)
"""The kind of output file. An existing file is replaced only if it begins like one that these commands write."""
OUT = click.option("--out", metavar="FILE", type=OutputPath(_FILE, dir_okay=False), help="Write or replace this file.")
RUNBOOK = click.option(
    "--runbook",
    cls=Rare,
    metavar="URL",
    help="URL of your copy of `hsmctl help runbook`. Default: the exporter's /runbook.",
)
_CONTAINER = """\
# In a checkout of hsmctl: hsmctl metrics container | docker build --tag hsmctl --file - .
FROM python:3.15-slim AS build
COPY pyproject.toml README.md scripts/constraints.txt /source/
COPY hsmctl /source/hsmctl
COPY screens /source/screens
RUN python -m venv /opt/hsmctl && /opt/hsmctl/bin/pip install --constraint /source/constraints.txt /source

FROM python:3.15-slim
# For hosts behind Session Manager, also install the AWS CLI and its session-manager-plugin.
RUN apt-get update && apt-get install --yes --no-install-recommends openssh-client && rm -r /var/lib/apt/lists/*
COPY --from=build /opt/hsmctl /opt/hsmctl
RUN install --directory --owner 65534 --group 65534 --mode 700 /var/lib/hsmctl
ENV HSMCTL_CONFIG=/etc/hsmctl/config.toml HSMCTL_STATE_HOME=/var/lib/hsmctl AWS_CONFIG_FILE=/etc/hsmctl/aws-config
VOLUME /var/lib/hsmctl
# nobody, as a number so that Kubernetes can check runAsNonRoot
USER 65534:65534
EXPOSE 9555
ENTRYPOINT ["/opt/hsmctl/bin/hsmctl", "metrics", "serve", "--listen", "0.0.0.0:9555", "--log-format", "json"]
CMD ["--probe-only", "--sync-every", "5m"]
"""


@dataclass(frozen=True, slots=True)
class MonitoringFile:
    """A file for a monitoring system."""

    text: str
    file: str | None
    """Where it was written."""


@verb("rules", "hsmctl metrics rules", "hsmctl metrics rules --runbook https://wiki.example.com/hsm --out hsmctl.yml")
@RUNBOOK
@click.option(
    "--sync-max-age",
    cls=Rare,
    type=Seconds(),
    default="1h",
    show_default=True,
    help="Alert if a cluster has had no sync check for this long.",
)
@click.option("--sns-topic", metavar="ARN", help="Print CloudWatch alarms that notify this topic instead.")
@click.argument("clusters", metavar="[CLUSTER]...", type=Completed("cluster"), nargs=-1)
@OUT
def print_rules(
    session: Session,
    runbook: str | None,
    sync_max_age: float,
    sns_topic: str | None,
    clusters: tuple[str, ...],
    out: Path | None,
) -> int:
    """Print alert rules for Prometheus, or a CloudFormation template with alarms for CloudWatch.

    The alarms cover the clusters that you name, or all of the context.
    """
    check_runbook(runbook)
    if sns_topic is not None:
        cluster_ids = _clusters_for_alarms(session, sns_topic, clusters)
        template = alarm_template(cluster_ids, sns_topic, sync_max_age, runbook or "hsmctl help runbook")
        text = json_text(session.out.runnable(template)) + "\n"
        return show_file(session, text, out, warnings=_template_warnings(text, out))
    if clusters:
        raise UsageError(
            "cannot choose clusters", "the rules for Prometheus cover every cluster", "add --sns-topic ARN"
        )
    return show_file(session, rules_file(runbook, sync_max_age), out)


def _template_warnings(text: str, out: Path | None) -> tuple[str, ...]:
    """Return a warning if the template is too large for CloudFormation to take without S3."""
    size = len(text.encode())
    if size <= LARGEST_DIRECT_TEMPLATE:
        return ()
    file = "FILE" if out in (None, STANDARD_OUTPUT) else out
    deploy = AwsCommand(t"cloudformation deploy --stack-name hsmctl-alarms --template-file {file} --s3-bucket BUCKET")
    return (f"the template has {size:,} bytes, and above {LARGEST_DIRECT_TEMPLATE:,} it must go through S3: " + deploy,)


def _clusters_for_alarms(session: Session, topic_arn: str, names: Sequence[str]) -> list[str]:
    """Return the ids of the clusters to create alarms for: those named, or else all.

    Raises an error if the topic is unusable for alarms in this region, or there are no or too many clusters.
    """
    topic = re.fullmatch(r"arn:aws[a-z-]*:sns:([a-z0-9-]+):\d{12}:[\w-]{1,256}", topic_arn, re.ASCII)
    if not topic:
        raise UsageError("--sns-topic", "it is not the ARN of a standard SNS topic", AwsCommand(t"sns list-topics"))
    account = session.account()
    if topic[1] != account.region:
        why = f"it is in {topic[1]}, and alarms in {account.region} need a topic of their own region"
        raise UsageError("--sns-topic", why, f"choose another topic, or add --region {topic[1]}")
    session.check_account()
    clusters = [account.cluster(session.cluster_id(name)) for name in names] or account.clusters()
    cluster_ids = sorted({cluster.cluster_id for cluster in clusters if cluster.state is not ClusterState.DELETED})
    if not cluster_ids:
        raise NotFound(f"no cluster in {account.region}", "each alarm names one", "check --context and --region")
    if len(cluster_ids) > MOST_CLUSTERS:
        raise UsageError("too many clusters", f"a template holds {MOST_CLUSTERS}", "choose some with --cluster")
    return cluster_ids


@verb("dashboard", "hsmctl metrics dashboard --out cloudhsm.json")
@OUT
def print_dashboard(session: Session, out: Path | None) -> int:
    """Print a dashboard to import into Grafana."""
    return show_file(session, json_text(dashboard()) + "\n", out)


@verb("container", "hsmctl metrics container --out Containerfile", rare=True)
@OUT
def print_container(session: Session, out: Path | None) -> int:
    """Print a Containerfile for an exporter that runs unprivileged."""
    return show_file(session, _CONTAINER, out)


def show_file(
    session: Session, text: str, out: Path | None, code: int = ExitCode.OK, warnings: tuple[str, ...] = ()
) -> int:
    """Print a text, or write it atomically to `out`, readable by everybody. Return the exit code."""
    if out is None:
        return session.show_local(FILE, MonitoringFile(text, None), code=code, warnings=warnings)
    # A link is followed, so that its target is replaced; /dev/stdout and its like must stay as they are.
    path = out
    if out != STANDARD_OUTPUT and out.parent not in (Path("/dev"), Path("/dev/fd")):
        path = out.resolve()
    write_output(path, _FILE, text.encode())
    return session.show_local(FILE, MonitoringFile(text, str(out)), code=code, warnings=warnings)


def check_runbook(url: str | None) -> None:
    """Raise UsageError if the value of --runbook is no URL to which an anchor can be added."""
    if url is not None and not (re.fullmatch(r"https?://[^\s#{}]+", url) and url.isascii() and url.isprintable()):
        raise UsageError("--runbook", "not a URL without an anchor", "--runbook https://wiki.example.com/hsm")


def _lines(document: MonitoringFile, _: Page) -> list[str]:
    if document.file:
        return [f"Wrote {document.file}"]
    return document.text.splitlines()


def _names(document: MonitoringFile) -> list[str]:
    if document.file:
        return [document.file]
    return []


FILE: View[MonitoringFile] = View(
    schema="metrics.file@1",
    document=MonitoringFile,
    lines=_lines,
    names=_names,
)
