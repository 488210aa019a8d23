"""The commands `metrics deployment` and `metrics cronjob`, which print manifests for Kubernetes.

The Deployment runs the exporter, and the CronJob runs `sync check`. Both have the same pod, service account and Secret,
and each has a name, a volume and labels of its own.
"""

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from textwrap import indent

import click

from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.settings.loader import load, selected_context
from hsmctl.cli.parameters import Completed
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.status.commands.monitoring_files import OUT, RUNBOOK, check_runbook, show_file
from hsmctl.status.commands.systemd_units import context_words
from hsmctl.status.rules.rules_file import rules_file

_ACCOUNT_AND_CLAIM = """\
# Give this service account a role with `hsmctl iam policy viewer`. If it exists, leave it out to keep its annotations.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: hsmctl
  labels: {{app.kubernetes.io/name: hsmctl}}
---
apiVersion: v1
kind: PersistentVolumeClaim
{metadata}
spec:
  {storage_class}
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
"""
_POD = """\
metadata:
  labels: {labels}
spec:
  restartPolicy: {restart_policy}
  serviceAccountName: hsmctl
  # The pod's own first process then reaps the orphans that an SSH ProxyCommand leaves.
  shareProcessNamespace: true
  securityContext:
    runAsNonRoot: true
    runAsUser: 65534
    runAsGroup: 65534
    seccompProfile: {{type: RuntimeDefault}}
    fsGroup: 65534
    fsGroupChangePolicy: OnRootMismatch
  volumes:
    - {{name: secret, secret: {{secretName: hsmctl}}}}
    - {{name: config, emptyDir: {{medium: Memory}}}}
    - {{name: tmp, emptyDir: {{}}}}
    - {{name: state, persistentVolumeClaim: {{claimName: {name}}}}}
  containers:
    - name: {component}
      image: {image}
      # The Secret's files belong to root, and hsmctl reads a password only from a private file.
      command: ["/bin/sh", "-c", {script}, "hsmctl"]
      args: {arguments}
      env:
        - {{name: HSMCTL_STATE_HOME, value: /var/lib/hsmctl/state}}
        - {{name: POD_NAMESPACE, valueFrom: {{fieldRef: {{fieldPath: metadata.namespace}}}}}}
      resources:
        requests: {{cpu: 100m, memory: 256Mi}}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - {{name: secret, mountPath: /run/hsmctl, readOnly: true}}
        - {{name: config, mountPath: /etc/hsmctl}}
        - {{name: tmp, mountPath: /tmp}}
        - {{name: state, mountPath: /var/lib/hsmctl}}"""
_CRONJOB = """\
# A Kubernetes CronJob for hsmctl sync check. The Secret hsmctl has config.toml and the files that it names.
#
{account_and_claim}---
apiVersion: batch/v1
kind: CronJob
{metadata}
spec:
  schedule: {schedule}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: 3900
      template:
{pod}
"""
_DEPLOYMENT = """\
# A Kubernetes Deployment for hsmctl's exporter. The Secret hsmctl has config.toml and the files that it names.
#
{account_and_claim}---
apiVersion: apps/v1
kind: Deployment
{metadata}
spec:
  # Only one pod at a time can use the volume, which has the earlier checks and the refused passwords.
  replicas: 1
  strategy: {{type: Recreate}}
  selector:
    matchLabels: {labels}
  template:
{pod}
          ports:
            - {{name: metrics, containerPort: 9555}}
          startupProbe: {{httpGet: {{path: /healthz, port: metrics}}, periodSeconds: 5, failureThreshold: 60}}
          readinessProbe: {{httpGet: {{path: /healthz, port: metrics}}, timeoutSeconds: 10}}
          livenessProbe: {{httpGet: {{path: /healthz, port: metrics}}, timeoutSeconds: 10, periodSeconds: 30}}
---
apiVersion: v1
kind: Service
{metadata}
spec:
  selector: {labels}
  ports:
    - {{name: metrics, port: 9555, targetPort: metrics}}
"""
_OPERATOR_RESOURCES = """\
---
# If your Prometheus selects ServiceMonitors and PrometheusRules by a label, add that label to both.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{metadata}
spec:
  selector:
    matchLabels: {labels}
  endpoints:
    - port: metrics
      path: /metrics
      interval: 30s
      # Otherwise a target's label, such as cluster or service, would displace that of hsmctl.
      honorLabels: true
      # A label that changed with the pod would end each alert and start another.
      relabelings:
        - {{action: replace, targetLabel: job, replacement: {name}}}
        - action: replace
          sourceLabels: [__meta_kubernetes_namespace]
          targetLabel: instance
          replacement: "{name}.$1.svc:9555"
        - {{action: labeldrop, regex: pod}}
---
# These rules serve every exporter, so Prometheus must load them only once.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: hsmctl
  labels: {{app.kubernetes.io/name: hsmctl}}
spec:
{rules}"""
_DEFAULT_CLASS = "# Without a default storage class, as on EKS, this claim stays Pending: use --storage-class."
_COPY_FILES = "install -m 600 /run/hsmctl/* /etc/hsmctl"
_START = 'exec /opt/hsmctl/bin/hsmctl "$@"'
_FOLLOW_FILES = (
    "read -r pid rest </proc/self/stat; while sleep 5 && kill -0 $pid; do"
    " for file in /run/hsmctl/*; do copy=/etc/hsmctl/${file##*/};"
    ' cmp -s "$file" "$copy" || { install -m 600 "$file" /etc/hsmctl/.new && mv /etc/hsmctl/.new "$copy"; };'
    " done; done"
)
"""Follows changes of the Secret for as long as hsmctl runs, which gets the shell's process id. Each copy is replaced in
one step, because half a password would count as a failed login."""
_SERVE = ("metrics", "serve", "--listen", "0.0.0.0:9555", "--log-format", "json", "--sync-every", "5m", "--reload")
_LONGEST_NAME = 52
"""Kubernetes allows a CronJob this many lower-case letters, digits and hyphens."""
_IMAGE = click.option(
    "--image", metavar="NAME", default="hsmctl", show_default=True, help="Image of `metrics container`."
)
_STORAGE_CLASS = click.option(
    "--storage-class", metavar="NAME", help="Storage class of the volume; EKS needs it. Default: Kubernetes's default."
)


@dataclass(frozen=True, slots=True)
class _Workload:
    """The Deployment or the CronJob for one choice of context, profile, region and cluster."""

    component: str
    selection: Sequence[str]

    @property
    def name(self) -> str:
        """Its name. A hash keeps names apart that differ only in characters which Kubernetes does not allow."""
        name = f"hsmctl-{self.component}"
        if not self.selection:
            return name
        suffix = "-" + sha256(json.dumps(self.selection).encode()).hexdigest()[:8]
        values = [word for word in self.selection if not word.startswith("--")]
        return _kubernetes_name("-".join([name, *values]), _LONGEST_NAME - len(suffix)) + suffix

    @property
    def labels(self) -> str:
        """The labels of its resources, by which its pods are selected too."""
        labels = {"name": "hsmctl", "component": self.component, "instance": self.name}
        return "{" + ", ".join(f"app.kubernetes.io/{key}: {value}" for key, value in labels.items()) + "}"

    @property
    def metadata(self) -> str:
        """The metadata of its resources."""
        return f"metadata:\n  name: {self.name}\n  labels: {self.labels}"

    def account_and_claim(self, storage_class: str | None) -> str:
        """Return the service account and the claim for its volume. Raises UsageError if the class is no name."""
        class_line = _DEFAULT_CLASS
        if storage_class is not None:
            if not re.fullmatch(r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?", storage_class):
                raise UsageError("--storage-class", "it is not the name of a storage class", "kubectl get storageclass")
            class_line = f"storageClassName: {_to_yaml(storage_class)}"
        return _ACCOUNT_AND_CLAIM.format(metadata=self.metadata, storage_class=class_line)

    def pod(self, image: str, script: str, arguments: Sequence[str], restart_policy: str) -> str:
        """Return the template of its pod, whose shell script starts hsmctl with the arguments."""
        return _POD.format(
            name=self.name,
            component=self.component,
            labels=self.labels,
            restart_policy=restart_policy,
            image=_to_yaml(image),
            script=_to_yaml(script),
            # Kubernetes expands $(NAME) in arguments, and reads $$ as $.
            arguments=_to_yaml([re.sub(r"\$(?=[$(])", "$$", word) for word in arguments]),
        )


@verb(
    "deployment",
    "hsmctl -c prod metrics deployment --image registry.example.com/hsmctl --prometheus-operator --out exporter.yml",
    rare=True,
)
@_IMAGE
@_STORAGE_CLASS
@click.option("--prometheus-operator", is_flag=True, help="Add a ServiceMonitor and a PrometheusRule.")
@RUNBOOK
@OUT
def print_deployment(
    session: Session,
    image: str,
    storage_class: str | None,
    runbook: str | None,
    out: Path | None,
    *,
    prometheus_operator: bool,
) -> int:
    """Print a Kubernetes Deployment of the exporter, with its Service and volume.

    It uses the context, profile and region given here, and checks the keys of every cluster every five minutes.
    """
    check_runbook(runbook)
    if runbook and not prometheus_operator:
        raise UsageError("--runbook", "only the alert rules link to it", "add --prometheus-operator")
    exporter = _Workload("exporter", _selection(session))
    script = f"{_COPY_FILES} || exit; {_FOLLOW_FILES} & {_START}"
    text = _DEPLOYMENT.format(
        account_and_claim=exporter.account_and_claim(storage_class),
        metadata=exporter.metadata,
        labels=exporter.labels,
        pod=indent(exporter.pod(image, script, [*exporter.selection, *_SERVE], "Always"), " " * 4),
    )
    if prometheus_operator:
        rules = indent(rules_file(runbook), "  ")
        text += _OPERATOR_RESOURCES.format(
            name=exporter.name, metadata=exporter.metadata, labels=exporter.labels, rules=rules
        )
    return show_file(session, text, out)


@verb(
    "cronjob",
    "hsmctl -c prod metrics cronjob --image registry.example.com/hsmctl --storage-class gp3 --out sync-check.yml",
    rare=True,
)
@click.argument("cluster", type=Completed("cluster"), required=False)
@_IMAGE
@click.option("--schedule", metavar="CRON", default="*/5 * * * *", show_default=True, help="When to run the check.")
@_STORAGE_CLASS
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
    selection = _selection(session)
    arguments = [*selection, "sync", "check", "--require-keys"]
    if cluster:
        arguments += ["--", cluster] if cluster.startswith("-") else [cluster]
        selection.append(cluster)
    elif not _has_tokens(session):
        arguments.append("--all-clusters")
    job = _Workload("sync-check", selection)
    text = _CRONJOB.format(
        account_and_claim=job.account_and_claim(storage_class),
        metadata=job.metadata,
        schedule=_to_yaml(schedule),
        pod=indent(job.pod(image, f"{_COPY_FILES} && {_START}", arguments, "Never"), " " * 8),
    )
    return show_file(session, text, out)


def _has_tokens(session: Session) -> bool:
    """Return whether the job's context has tokens, which --all-clusters would not compare."""
    with suppress(HsmctlError):  # the context may exist only in the pod's Secret
        return bool(load(session.flags, session.environ).context.tokens)
    return False


def _selection(session: Session) -> list[str]:
    """Return the global options that make a pod use this command's context, profile and region.

    A context or region that is only a default on this machine is written out, because the pod lacks that default.
    """
    words = context_words(session)
    with suppress(HsmctlError):  # the context may exist only in the pod's Secret
        context = load(session.flags, session.environ).context
        if context.name and not selected_context(session.flags, session.environ):
            words = ["--context", context.name, *words]
        region = session.environ.get("AWS_REGION") or session.environ.get("AWS_DEFAULT_REGION")
        if region and not context.region:
            words += ["--region", region]
    return words


def _kubernetes_name(text: str, length: int) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower())[:length].rstrip("-")


def _to_yaml(value: str | list[str]) -> str:
    r"""Return a value as YAML: JSON in ASCII, but with `\U` escapes, because YAML has no surrogate pairs."""
    text = json.dumps(value, ensure_ascii=False)
    if re.search(r"[\ud800-\udfff]", text):
        raise UsageError("a name or an option", "it is not valid UTF-8", "correct it")
    return re.sub(r"[^ -~]", lambda character: f"\\U{ord(character[0]):08x}", text)
