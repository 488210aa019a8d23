"""The commands `metrics rules`, `dashboard`, `container` and `cronjob`, which print files for monitoring.

They give alert rules for Prometheus (or alarms for CloudWatch), a Grafana dashboard, a Containerfile for the exporter,
and a Kubernetes CronJob that runs `sync check`. Nothing is deployed: each command prints its text, or writes it with
`--out`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path

import click

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.command import AwsCommand
from hsmctl.base.errors import ExitCode, HsmctlError, NotFound, UsageError
from hsmctl.base.json_encoding import json_text
from hsmctl.base.output_files import STANDARD_OUTPUT, FileKind, write_output
from hsmctl.base.settings.loader import load, selected_context
from hsmctl.base.text_format import shell_word
from hsmctl.cli.parameters import Completed, OutputPath, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.status.commands.systemd_units import context_words
from hsmctl.status.rules.alerts import OWN_RUNBOOK, rules_file
from hsmctl.status.rules.cloudwatch import LARGEST_DIRECT_TEMPLATE, MOST_CLUSTERS, alarm_template
from hsmctl.status.rules.dashboard import dashboard

_RULES = rb"groups:\s+- name: hsmctl\s"
_DASHBOARD = rb'\{\s*"uid": "hsmctl"'
_TARGETS = rb'\[\s*(\]\s*\Z|\{\s*"targets":.*"/probe")'
_JOB = rb"# A Kubernetes CronJob for hsmctl"
_ALARMS = rb'\{\s*"Description": "CloudHSM alarms of hsmctl"'
_FILE = FileKind(
    earlier=b"|".join((_RULES, _ALARMS, _DASHBOARD, _TARGETS, rb"# In a checkout of hsmctl", _JOB)), mode=0o644
)
"""The kind of output file. An existing file is replaced only if it begins like one that these commands write."""
OUT = click.option("--out", metavar="FILE", type=OutputPath(_FILE, dir_okay=False), help="Write or replace this file.")
_CONTAINER = """\
# In a checkout of hsmctl: hsmctl metrics container | docker build --tag hsmctl --file - .
FROM python:3.11-slim AS build
COPY pyproject.toml README.md scripts/constraints.txt /source/
COPY hsmctl /source/hsmctl
COPY screens /source/screens
RUN python -m venv /opt/hsmctl && /opt/hsmctl/bin/pip install --constraint /source/constraints.txt /source

FROM python:3.11-slim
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
_CRONJOB = """\
# A Kubernetes CronJob for hsmctl sync check. The Secret hsmctl has config.toml and the files that it names.
{upgrade}#
# Give this service account a role with `hsmctl iam policy viewer`. If it exists, leave it out to keep its annotations.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: hsmctl
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {name}
spec:
  {storage_class}
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {name}
spec:
  schedule: {schedule}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: 3900
      template:
        spec:
          restartPolicy: Never
          serviceAccountName: hsmctl
          securityContext:
            runAsNonRoot: true
            runAsUser: 65534
            runAsGroup: 65534
            seccompProfile: {{type: RuntimeDefault}}
            fsGroup: 65534
            fsGroupChangePolicy: OnRootMismatch
          containers:
            - name: sync-check
              image: {image}
              # The Secret's files belong to root, and hsmctl reads a password only from a private file.
              command: ["/bin/sh", "-c", {script}, "hsmctl"]
              args: {arguments}
              env:
                - {{name: HSMCTL_STATE_HOME, value: /var/lib/hsmctl/state}}
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - {{name: secret, mountPath: /run/hsmctl, readOnly: true}}
                - {{name: config, mountPath: /etc/hsmctl}}
                - {{name: state, mountPath: /var/lib/hsmctl}}
          volumes:
            - {{name: secret, secret: {{secretName: hsmctl}}}}
            - {{name: config, emptyDir: {{medium: Memory}}}}
            - {{name: state, persistentVolumeClaim: {{claimName: {name}}}}}
"""
_DEFAULT_CLASS = "# Without a default storage class, as on EKS, this claim stays Pending: use --storage-class."
_JOB_SCRIPT = 'install -m 600 /run/hsmctl/* /etc/hsmctl && exec /opt/hsmctl/bin/hsmctl "$@"'
_JOB_NAME = "hsmctl-sync-check"
_LONGEST_NAME = 52
"""Kubernetes allows a CronJob this many lower-case letters, digits and hyphens."""
_UPGRADE = """\
#
# If an older job does this check, delete it: kubectl delete cronjob {name}
# To keep its volume, leave out the PersistentVolumeClaim below, and set claimName to {name}.
"""


@dataclass(frozen=True, slots=True)
class MonitoringFile:
    """A file for a monitoring system."""

    text: str
    file: str | None
    """Where it was written."""


@verb("rules", "hsmctl metrics rules", "hsmctl metrics rules --runbook https://wiki.example.com/hsm --out hsmctl.yml")
@click.option(
    "--runbook",
    cls=Rare,
    metavar="URL",
    help="URL of your copy of `hsmctl help runbook`. Default: the exporter's /runbook.",
)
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
    if runbook is not None and not _is_url_without_anchor(runbook):
        raise UsageError("--runbook", "not a URL without an anchor", "--runbook https://wiki.example.com/hsm")
    if sns_topic is not None:
        cluster_ids = _clusters_for_alarms(session, sns_topic, clusters)
        template = alarm_template(cluster_ids, sns_topic, sync_max_age, runbook or "hsmctl help runbook")
        text = json_text(session.out.runnable(template)) + "\n"
        return show_file(session, text, out, warnings=_template_warnings(text, out))
    if clusters:
        raise UsageError(
            "cannot choose clusters", "the rules for Prometheus cover every cluster", "add --sns-topic ARN"
        )
    return show_file(session, rules_file(runbook or OWN_RUNBOOK, sync_max_age), out)


def _template_warnings(text: str, out: Path | None) -> tuple[str, ...]:
    """Return a warning if the template is too large for CloudFormation to take without S3."""
    size = len(text.encode())
    if size <= LARGEST_DIRECT_TEMPLATE:
        return ()
    file = "FILE" if out in (None, STANDARD_OUTPUT) else shell_word(str(out))
    deploy = AwsCommand(f"cloudformation deploy --stack-name hsmctl-alarms --template-file {file} --s3-bucket BUCKET")
    return (f"the template has {size:,} bytes, and above {LARGEST_DIRECT_TEMPLATE:,} it must go through S3: " + deploy,)


def _clusters_for_alarms(session: Session, topic_arn: str, names: Sequence[str]) -> list[str]:
    """Return the ids of the clusters to create alarms for: those named, or else all.

    Raises an error if the topic is unusable for alarms in this region, or there are no or too many clusters.
    """
    topic = re.fullmatch(r"arn:aws[a-z-]*:sns:([a-z0-9-]+):\d{12}:[\w-]{1,256}", topic_arn, re.ASCII)
    if not topic:
        raise UsageError("--sns-topic", "it is not the ARN of a standard SNS topic", AwsCommand("sns list-topics"))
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


@verb(
    "cronjob",
    "hsmctl -c prod metrics cronjob --image registry.example.com/hsmctl --storage-class gp3 --out sync-check.yml",
    rare=True,
)
@click.argument("cluster", type=Completed("cluster"), required=False)
@click.option("--image", metavar="NAME", default="hsmctl", show_default=True, help="Image of `metrics container`.")
@click.option("--schedule", metavar="CRON", default="*/5 * * * *", show_default=True, help="When to run the check.")
@click.option(
    "--storage-class", metavar="NAME", help="Storage class of the volume; EKS needs it. Default: Kubernetes's default."
)
@OUT
def print_cronjob(
    session: Session, cluster: str | None, image: str, schedule: str, storage_class: str | None, out: Path | None
) -> int:
    """Print a Kubernetes CronJob that runs `sync check`; a job fails if keys differ or were not listed.

    It uses the context, profile and region given here. Its volume keeps earlier checks, by which new keys are known.
    Without CLUSTER it checks every cluster of the context, or compares its tokens if it has any.
    """
    if not re.fullmatch(r"@[a-z]+|([\w*/,?-]+ +){4}[\w*/,?-]+", schedule, re.ASCII):
        raise UsageError("--schedule", "it is not five fields of cron", "--schedule '*/5 * * * *'")
    class_line = _DEFAULT_CLASS
    if storage_class is not None:
        if not re.fullmatch(r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?", storage_class):
            raise UsageError("--storage-class", "it is not the name of a storage class", "kubectl get storageclass")
        class_line = f"storageClassName: {_to_yaml(storage_class)}"
    selection = _job_selection(session)
    arguments = [*selection, "sync", "check", "--require-keys"]
    if cluster:
        arguments += ["--", cluster] if cluster.startswith("-") else [cluster]
        selection.append(cluster)
    elif not _has_tokens(session):
        arguments.append("--all-clusters")
    name = _job_name(selection)
    older_name = _kubernetes_name(f"{_JOB_NAME}-{cluster or ''}", _LONGEST_NAME)
    text = _CRONJOB.format(
        name=name,
        upgrade=_UPGRADE.format(name=older_name) if older_name != name else "",
        storage_class=class_line,
        schedule=_to_yaml(schedule),
        image=_to_yaml(image),
        script=_to_yaml(_JOB_SCRIPT),
        # Kubernetes expands $(NAME) in arguments, and reads $$ as $.
        arguments=_to_yaml([re.sub(r"\$(?=[$(])", "$$", word) for word in arguments]),
    )
    return show_file(session, text, out)


def _has_tokens(session: Session) -> bool:
    """Return whether the job's context has tokens, which --all-clusters would not compare."""
    with suppress(HsmctlError):  # the context may exist only in the job's Secret
        return bool(load(session.flags, session.environ).context.tokens)
    return False


def _job_selection(session: Session) -> list[str]:
    """Return the global options that make the job use this command's context, profile and region.

    A context or region that is only a default on this machine is written out, because the job lacks that default.
    """
    words = context_words(session)
    with suppress(HsmctlError):  # the context may exist only in the job's Secret
        context = load(session.flags, session.environ).context
        if context.name and not selected_context(session.flags, session.environ):
            words = ["--context", context.name, *words]
        region = session.environ.get("AWS_REGION") or session.environ.get("AWS_DEFAULT_REGION")
        if region and not context.region:
            words += ["--region", region]
    return words


def _job_name(selection: Sequence[str]) -> str:
    """Return the CronJob's name for these options and cluster.

    A hash keeps names apart that differ only in characters which Kubernetes does not allow.
    """
    if not selection:
        return _JOB_NAME
    suffix = "-" + sha256(json.dumps(selection).encode()).hexdigest()[:8]
    values = [word for word in selection if not word.startswith("--")]
    return _kubernetes_name("-".join([_JOB_NAME, *values]), _LONGEST_NAME - len(suffix)) + suffix


def _kubernetes_name(text: str, length: int) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower())[:length].rstrip("-")


def _to_yaml(value: str | list[str]) -> str:
    r"""Return a value as YAML: JSON in ASCII, but with `\U` escapes, because YAML has no surrogate pairs."""
    text = json.dumps(value, ensure_ascii=False)
    if re.search(r"[\ud800-\udfff]", text):
        raise UsageError("a name or an option", "it is not valid UTF-8", "correct it")
    return re.sub(r"[^ -~]", lambda character: f"\\U{ord(character[0]):08x}", text)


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


def _is_url_without_anchor(text: str) -> bool:
    return bool(re.fullmatch(r"https?://[^\s#{}]+", text)) and text.isascii() and text.isprintable()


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
