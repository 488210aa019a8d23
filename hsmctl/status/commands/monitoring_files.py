"""`metrics rules`, `dashboard`, `container` and `cronjob`: the files that a monitoring system needs."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.json_encoding import indented
from hsmctl.base.output_files import FileKind, write_output
from hsmctl.cli.parameters import Completed, OutputPath, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.status.commands.systemd_units import context_words
from hsmctl.status.rules.alerts import OWN_RUNBOOK, rules_file
from hsmctl.status.rules.dashboard import dashboard

_RULES = rb"groups:\s+- name: hsmctl\s"
_DASHBOARD = rb'\{\s*"uid": "hsmctl"'
_TARGETS = rb'\[\s*(\]\s*\Z|\{\s*"targets":.*"/probe")'
_JOB = rb"# A Kubernetes CronJob for hsmctl"
_FILE = FileKind(earlier=b"|".join((_RULES, _DASHBOARD, _TARGETS, rb"# In a checkout of hsmctl", _JOB)), mode=0o644)
OUT = click.option("--out", metavar="FILE", type=OutputPath(_FILE, dir_okay=False), help="Write or replace this file.")
_CONTAINER = """\
# In a checkout of hsmctl: hsmctl metrics container | docker build --tag hsmctl --file - .
FROM python:3.11-slim AS build
COPY pyproject.toml README.md scripts/constraints.txt /source/
COPY hsmctl /source/hsmctl
COPY screens /source/screens
RUN python -m venv /opt/hsmctl && /opt/hsmctl/bin/pip install --constraint /source/constraints.txt /source

FROM python:3.11-slim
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
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {name}
spec:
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
      activeDeadlineSeconds: 300
      template:
        spec:
          restartPolicy: Never
          serviceAccountName: hsmctl
          securityContext:
            runAsNonRoot: true
            runAsUser: 65534
            fsGroup: 65534
            fsGroupChangePolicy: OnRootMismatch
          containers:
            - name: sync-check
              image: {image}
              # The Secret's files belong to root, and hsmctl reads a password only from a private file.
              # Exit code 6 is a warning, such as for a key that is being copied.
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
_JOB_SCRIPT = (
    'install -m 600 /run/hsmctl/* /etc/hsmctl || exit; /opt/hsmctl/bin/hsmctl "$@"; '
    "code=$?; [ $code = 6 ] || exit $code"
)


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
@OUT
def print_rules(session: Session, runbook: str | None, sync_max_age: float, out: Path | None) -> int:
    """Print alert rules for Prometheus, each with a link to its runbook."""
    if runbook is not None and not _is_url_without_anchor(runbook):
        raise UsageError("--runbook", "not a URL without an anchor", "--runbook https://wiki.example.com/hsm")
    return show_file(session, rules_file(runbook or OWN_RUNBOOK, sync_max_age), out)


@verb("dashboard", "hsmctl metrics dashboard --out cloudhsm.json")
@OUT
def print_dashboard(session: Session, out: Path | None) -> int:
    """Print a dashboard to import into Grafana."""
    return show_file(session, indented(dashboard()) + "\n", out)


@verb("container", "hsmctl metrics container --out Containerfile", rare=True)
@OUT
def print_container(session: Session, out: Path | None) -> int:
    """Print a Containerfile for an exporter that runs unprivileged."""
    return show_file(session, _CONTAINER, out)


@verb("cronjob", "hsmctl -c prod metrics cronjob --image registry.example.com/hsmctl --out sync-check.yml", rare=True)
@click.argument("cluster", type=Completed("cluster"), required=False)
@click.option("--image", metavar="NAME", default="hsmctl", show_default=True, help="Image of `metrics container`.")
@click.option("--schedule", metavar="CRON", default="*/5 * * * *", show_default=True, help="When to run the check.")
@OUT
def print_cronjob(session: Session, cluster: str | None, image: str, schedule: str, out: Path | None) -> int:
    """Print a Kubernetes CronJob that runs `sync check`; a job fails if keys differ or nothing could be checked.

    It uses the context, profile and region given here. Its volume keeps earlier checks, by which new keys are known.
    """
    if not re.fullmatch(r"@[a-z]+|([\w*/,?-]+ +){4}[\w*/,?-]+", schedule, re.ASCII):
        raise UsageError("--schedule", "it is not five fields of cron", "--schedule '*/5 * * * *'")
    arguments = [*context_words(session), "sync", "check"]
    name = "hsmctl-sync-check"
    if cluster:
        arguments.append(cluster)
        # Kubernetes allows a CronJob 52 lower-case letters, digits and hyphens.
        name = re.sub(r"[^a-z0-9]+", "-", f"{name}-{cluster}".lower())[:52].rstrip("-")
    text = _CRONJOB.format(
        name=name,
        schedule=json.dumps(schedule),
        image=json.dumps(image),
        script=json.dumps(_JOB_SCRIPT),
        arguments=json.dumps(arguments),
    )
    return show_file(session, text, out)


def show_file(session: Session, text: str, out: Path | None, code: int = ExitCode.OK) -> int:
    """Print a text, or write it in one step to a file that everybody can read."""
    if out is None:
        return session.show_local(FILE, MonitoringFile(text, None), code=code)
    # A link is followed, so that its target is replaced; /dev/stdout and its like must stay as they are.
    path = out
    if out.parent not in (Path("/dev"), Path("/dev/fd")):
        path = out.resolve()
    write_output(path, _FILE, text.encode())
    return session.show_local(FILE, MonitoringFile(text, str(out)), code=code)


def _is_url_without_anchor(text: str) -> bool:
    return bool(re.fullmatch(r"https?://[^\s#{}]+", text)) and text.isascii() and text.isprintable()


def _lines(shown: MonitoringFile, _: Page) -> list[str]:
    if shown.file:
        return [f"Wrote {shown.file}"]
    return shown.text.splitlines()


def _names(shown: MonitoringFile) -> list[str]:
    if shown.file:
        return [shown.file]
    return []


FILE: View[MonitoringFile] = View(
    schema="metrics.file@1",
    document=MonitoringFile,
    lines=_lines,
    names=_names,
)
