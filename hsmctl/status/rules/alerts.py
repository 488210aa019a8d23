"""Defines the Prometheus alerts that `metrics rules` prints. The manual's `runbook` explains each alert.

Most alerts fire on the *findings* of `status`. A finding has a topic, such as keys or backup, and may have a cause,
such as a missing key. Findings are exported by topic as `hsmctl_finding_level`, and by topic and cause as
`hsmctl_problem_level`. The value of both is the severity: 0 ok, 1 warning, 2 critical, 3 unknown. The other alerts
watch the monitoring itself.

One problem should raise one alert. A missing key, for example, has the fast alert CloudHsmKeyMissing, so the general
CloudHsmNotInSync excludes that cause.

An alert does not read these metrics, but a *condition* that `recordings.py` keeps while its facts cannot be read.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hsmctl.base.command import Blank, Command
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.problem_words import UNNAMED_CONTEXT
from hsmctl.status.rules.recordings import (
    KEPT_CONDITION,
    NOT_READ,
    PODLESS_JOB,
    PROBLEM,
    SEEN_CONDITION,
    SILENT_CLUSTER,
    STALE,
    UNCHECKED,
    Recording,
)

_T = StatusTopic
_S = StatusSeverity
_NAME = "{{ or $labels.name $labels.cluster $labels.context }}"
_CLUSTER = "{{ with $labels.name }}{{ . }}, {{ end }}{{ or $labels.cluster $labels.context }} in {{ $labels.region }}"
_EXPORTER = "{{ or $labels.exporter $labels.instance $labels.job }}"


@dataclass(frozen=True, slots=True, kw_only=True)
class FindingAlert:
    """An alert on the findings of `status` about some topics."""

    name: str
    summary: str
    comment: str
    """What raises it, for the reader of the rules."""
    topics: tuple[StatusTopic, ...]
    after: str
    """How long a finding must last before the alert fires: the rule's `for`."""
    severities: tuple[StatusSeverity, ...] = (_S.CRITICAL, _S.WARNING)
    cause: Cause | None = None
    """The one cause that the alert is for; None for all causes that have no alert of their own."""

    @property
    def summary_template(self) -> str:
        """The summary, which all its alerts about one cluster share."""
        return f"{_NAME}: {self.summary}"

    def matches(self, finding: Problem) -> bool:
        """Return whether a finding meets the alert's condition; this is `expression` in Python."""
        if finding.topic not in self.topics or finding.severity not in self.severities:
            return False
        if self.cause:
            return finding.cause is self.cause
        return all(finding.cause is not alert.cause for alert in _dedicated_alerts(finding.severity, (finding.topic,)))

    def expression(self, severity: StatusSeverity) -> str:
        """Return the alert's PromQL for one severity. Only a condition with an alert of its own has a `cause`."""
        matchers = [f'severity="{severity}"']
        if len(self.topics) == 1:
            matchers.insert(0, f'topic="{self.topics[0]}"')
        elif len(self.topics) < len(StatusTopic):
            matchers.insert(0, f'topic=~"{"|".join(self.topics)}"')
        if self.cause:
            return _select_cause(self.cause, *matchers)
        if _dedicated_alerts(severity, self.topics):
            matchers.append('cause=""')
        return f"{KEPT_CONDITION}{{{','.join(matchers)}}}"


FINDING_ALERTS = (
    FindingAlert(
        name="CloudHsmHsmFailed",
        summary="An HSM has failed, or none is active",
        comment="An HSM is degraded or unhealthy, or a cluster that is not parked has no active one.",
        topics=(_T.HSM,),
        after="1m",
        severities=(_S.CRITICAL,),
    ),
    FindingAlert(
        name="CloudHsmFailedHsmKept",
        summary="A failed HSM is kept beside its replacement",
        comment="Enough HSMs work. The failed one is billed until it is back or AWS has replaced it.",
        topics=(_T.HSM,),
        after="15m",
        severities=(_S.WARNING,),
        cause=Cause.LEFT_BEHIND,
    ),
    FindingAlert(
        name="CloudHsmClusterState",
        summary="A cluster is degraded, deleted or not activated",
        comment="The state that AWS reports for a cluster, a changed CSR, or a deleted cluster that the settings name.",
        topics=(_T.STATE,),
        after="5m",
    ),
    FindingAlert(
        name="CloudHsmNoRedundancy",
        summary="One failure would stop a cluster",
        comment="There are fewer HSMs or AZs than the exporter's settings min_hsms and min_azs ask for.",
        topics=(_T.HSM, _T.ZONES),
        after="15m",
        severities=(_S.WARNING,),
    ),
    FindingAlert(
        name="CloudHsmKeyMissing",
        summary="A key is missing on an HSM",
        comment="One alert for each key that a sync check did not find on every HSM.",
        topics=(_T.KEYS,),
        after="1m",
        severities=(_S.CRITICAL,),
        cause=Cause.MISSING,
    ),
    FindingAlert(
        name="CloudHsmKeyCountGap",
        summary="An HSM keeps having fewer keys",
        comment="The counts of keys stay apart, and no listed key explains that.",
        topics=(_T.KEYS,),
        after="5m",
        severities=(_S.CRITICAL,),
        cause=Cause.LASTING_GAP,
    ),
    FindingAlert(
        name="CloudHsmNotInSync",
        summary="Keys or users differ between HSMs, or a user is locked",
        comment="Any other problem with keys, users, quorums or trust anchors.",
        topics=(_T.KEYS, _T.USERS),
        after="15m",
    ),
    FindingAlert(
        name="CloudHsmKeyStore",
        summary="A KMS key store or an imported key has a problem",
        comment="A key store on a cluster is not connected or is at risk, or imported key material expires.",
        topics=(_T.KMS,),
        after="5m",
    ),
    FindingAlert(
        name="CloudHsmClientBlocked",
        summary="A client cannot reach or use all HSMs",
        comment="A client's path is blocked or degraded, its last probe failed, or its host is set up wrongly.",
        topics=(_T.REACH,),
        after="5m",
    ),
    FindingAlert(
        name="CloudHsmLinkDown",
        summary="A link of a client is down",
        comment="A VPN tunnel or a Direct Connect interface is down, and another one carries the traffic.",
        topics=(_T.REACH,),
        after="15m",
        severities=(_S.WARNING,),
        cause=Cause.LINK_DOWN,
    ),
    FindingAlert(
        name="CloudHsmBackupOld",
        summary="The newest backup is old, missing or expiring, or a restore test failed",
        comment="The exporter's --max-age (26 h) says which backup is old.",
        topics=(_T.BACKUP,),
        after="30m",
    ),
    FindingAlert(
        name="CloudHsmCertificateExpiry",
        summary="A certificate expires or has expired",
        comment="The exporter reports a certificate at most 30 days before it expires.",
        topics=(_T.CERTIFICATE,),
        after="1h",
    ),
    FindingAlert(
        name="CloudHsmCapacity",
        summary="A limit of a cluster is almost reached",
        comment="The exporter reports a limit of which 80 % is used.",
        topics=(_T.CAPACITY,),
        after="15m",
    ),
    FindingAlert(
        name="CloudHsmMigration",
        summary="A migration is due or under way",
        comment="A cluster has an HSM type that is out of support, or is moving to another.",
        topics=(_T.TYPE,),
        after="1h",
    ),
    FindingAlert(
        name="CloudHsmUnfinishedWork",
        summary="A hold or an operation is left open",
        comment="A hold, an interrupted operation, an HSM too many, or what a restore test has left.",
        topics=(_T.HOLD, _T.OPERATION),
        after="4h",
    ),
    FindingAlert(
        name="CloudHsmUnknown",
        summary="A fact about a cluster cannot be read",
        comment="A finding of any topic is unknown, so the other alerts cannot fire for it. That is only a warning.",
        topics=tuple(_T),
        after="15m",
        severities=(_S.UNKNOWN,),
    ),
)


def _dedicated_alerts(severity: StatusSeverity, topics: Sequence[StatusTopic]) -> list[FindingAlert]:
    """Return the alerts for one cause, which general alerts about these topics exclude."""
    return [
        alert for alert in FINDING_ALERTS if alert.cause and severity in alert.severities and alert.topics[0] in topics
    ]


def _select_cause(cause: str, *matchers: str) -> str:
    selection = ",".join((*matchers, f'cause="{cause}"'))
    return f"max without (cause) ({KEPT_CONDITION}{{{selection}}})"


def finding_conditions() -> Iterator[Recording]:
    """Yield the rule that records the findings of each severity.

    Labels that can change while a problem lasts, such as the grade of its evidence, are aggregated away, so that a
    change does not restart the alert.
    """
    for severity in (_S.CRITICAL, _S.WARNING, _S.UNKNOWN):
        comment = f"The findings with the level {severity}."
        expression = f"max without (grade) (hsmctl_finding_level == {severity.level:d})"
        selectors = [
            f'hsmctl_problem_level{{topic="{alert.topics[0]}",cause="{alert.cause}"}} == {severity.level:d}'
            for alert in _dedicated_alerts(severity, tuple(_T))
        ]
        if selectors:
            comment += " Only a cause that has an alert of its own is kept as a label."
            dedicated = "\n  or ".join(selectors)
            expression = f"max without (hsm) (\n  {dedicated}\n)\nor ignoring (cause) {expression}"
        yield Recording(SEEN_CONDITION, comment, expression, {"severity": severity})


def _command(verb: str, *, of_cluster: bool = True) -> str:
    """Return the template for a command about an alert's cluster, or about its region if it has no cluster."""
    context = f"{{{{- if ne $labels.context `{UNNAMED_CONTEXT}` }}}} --context {{{{ $labels.context }}}}{{{{ end }}}}"
    cluster = Blank("{{- with $labels.cluster }} {{ . }}{{ end }}") if of_cluster else None
    return Command(verb, cluster=cluster) + "\n" + context + " --region {{ $labels.region }}"


# `printf` quotes the labels, so the label of a key stays text in the query. An older exporter has no words. A page
# that is resolved repeats its last description, so the remark on the time must be true after a cure too.
FINDING_DESCRIPTION = (
    _CLUSTER + ":\n"
    "{{- $words := printf `" + PROBLEM + "{job=%q,instance=%q,region=%q,cluster=%q,topic=%q,about=%q,level=%q}`\n"
    "$labels.job $labels.instance $labels.region $labels.cluster $labels.topic $labels.about $labels.severity"
    " | query }}\n"
    "{{ with $words }}{{ . | first | label `what` }}{{ else }}{{ $labels.topic }} {{ $labels.about }}{{ end }}.\n"
    "{{- if gt $value 0.0 }} Last confirmed around {{ $value | printf `%.0f` | humanizeTimestamp }}.{{ end }}\n"
    "Next: {{ with $words }}{{ . | first | label `next` }}{{ else }}" + _command("status") + "{{ end }}"
)
"""The template for what is wrong and what to do. Its `$labels` are the condition's, so `severity` can be unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MonitoringAlert:
    """A warning about the monitoring itself; `summary` and `description` are templates."""

    name: str
    comment: str
    expression: str
    summary: str
    description: str
    after: str = "10m"
    has_exporter: bool = True
    """Whether its labels name an exporter that may serve the runbook."""


def _cluster_names(matchers: str, values: str, condition: str = "") -> str:
    """Return the template that lists the clusters of a target or an exporter, each after a space."""
    return (
        f"{{{{- range printf `{SILENT_CLUSTER}{{{matchers}}}{condition}` {values} | query }}}}\n"
        "{{ or .Labels.name .Labels.cluster }}{{ else }} none known{{ end }}"
    )


_DOWN_BY_EXPORTER = 'min by (job, exporter) (up{job=~"hsmctl.*",exporter!=""}) == 0'
MONITORING_ALERTS = (
    MonitoringAlert(
        name="HsmctlNotRead",
        comment="An exporter answers, but AWS does not, or lacks the cluster.",
        expression=_select_cause(NOT_READ),
        summary="A cluster or region cannot be read",
        description="{{ $labels.instance }} cannot read {{ $labels.region }}, or find its cluster there. Clusters:\n"
        + _cluster_names("job=%q,instance=%q,region=%q", "$labels.job $labels.instance $labels.region")
        + f".\nThe log of {_EXPORTER} has the reason. Next: "
        + _command("status", of_cluster=False),  # a label `cluster` here is the target's
    ),
    MonitoringAlert(
        name="HsmctlStale",
        comment="The timer that writes a metrics file has stopped, or an exporter cannot keep up.",
        expression=_select_cause(STALE),
        summary="Metrics are older than 15 minutes",
        description=f"{_EXPORTER} has old metrics. Clusters:\n"
        + _cluster_names("job=%q,instance=%q", "$labels.job $labels.instance")
        + ".\nNext, on that host: systemctl status 'hsmctl-metrics.*'",
    ),
    MonitoringAlert(
        name="HsmctlSyncCheckStopped",
        comment=f'The longest time without a key check is in the rule above that records cause="{UNCHECKED}".',
        expression=_select_cause(UNCHECKED),
        summary=f"{_NAME}: The keys of a cluster are not checked",
        description=f"{_CLUSTER}:\nno recent check has listed the keys of every crypto user. The log of {_EXPORTER}"
        " says why.\nNext: " + _command("sync check"),
        after="15m",
    ),
    MonitoringAlert(
        name="HsmctlExporterDown",
        comment="Scrapes fail. An exporter with probes is a target of two jobs; only the job of the probes, which names"
        " it in the label `exporter`, alerts.",
        expression=f"""\
{_DOWN_BY_EXPORTER}
or min by (job) (
  up{{job=~"hsmctl.*",exporter=""}} == 0 unless on (instance)
    label_replace({_DOWN_BY_EXPORTER}, "instance", "$1", "exporter", "(.+)")
  or {PODLESS_JOB}
)""",
        summary="An exporter does not answer",
        description="No answer from{{ with $labels.exporter }} {{ . }}{{ else }}\n"
        '{{- range printf `up{job=%q,exporter=""} == 0` $labels.job | query }} {{ .Labels.instance }}\n'
        "{{- else }} {{ $labels.job }}{{ end }}{{ end }}. Clusters:\n"
        + _cluster_names("job=%q,exporter=%q", "$labels.job $labels.exporter", " == 1")
        + ".\nNext, on that host: systemctl status hsmctl-metrics.service;\n"
        "in Kubernetes: kubectl describe pods -A -l app.kubernetes.io/instance={{ $labels.job }}",
        has_exporter=False,
    ),
    MonitoringAlert(
        name="HsmctlNoMetrics",
        comment="No exporter reports a cluster. It does not begin beside HsmctlExporterDown or HsmctlNotRead.",
        expression="""\
absent(hsmctl_cluster_level) unless on () (
  ALERTS{alertname=~"HsmctlExporterDown|HsmctlNotRead"}
  unless on () ALERTS{alertname="HsmctlNoMetrics",alertstate="firing"}
)""",
        summary="No cluster is monitored",
        description="Prometheus has no metrics of any cluster. Next, compare its targets with: hsmctl help fleets",
        has_exporter=False,
    ),
    MonitoringAlert(
        name="HsmctlCronJobFailed",
        comment="A job of the printed CronJob has failed after the last that passed. It needs kube-state-metrics.",
        expression="""\
max by (namespace, cronjob) (label_replace(
  kube_job_status_start_time{job_name=~"hsmctl-sync-check.*"}
    and on (namespace, job_name) kube_job_failed{condition="true"} == 1,
  "cronjob", "$1", "job_name", "(.+)-.+"
))
> max by (namespace, cronjob) (kube_cronjob_status_last_successful_time or kube_cronjob_info * 0)""",
        summary="The CronJob that checks keys fails",
        description="{{ $labels.cronjob }} has failed, and has not passed since.\n"
        "Next: kubectl logs -n {{ $labels.namespace }} -l app.kubernetes.io/instance={{ $labels.cronjob }}",
        after="1m",
        has_exporter=False,
    ),
)
