"""Generates the Prometheus alert rules that `metrics rules` prints. The manual's `runbook` explains each alert.

Most alerts fire on the *findings* of `status`. A finding has a topic, such as keys or backup, and may have a cause,
such as a missing key. Findings are exported by topic as `hsmctl_finding_level`, and by topic and cause as
`hsmctl_problem_level`. The value of both is the severity: 0 ok, 1 warning, 2 critical, 3 unknown. The other alerts
watch the monitoring itself.

One problem should raise one alert. A missing key, for example, has the fast alert CloudHsmKeyMissing, so the general
CloudHsmNotInSync excludes that cause.

`recordings.py` keeps an alert firing while its facts cannot be read. An alert's words are annotations, which it looks
up at each evaluation. They are never labels, because other labels would make it another alert.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from textwrap import indent

from hsmctl.base.command import Blank, Command
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.problem_words import UNNAMED_CONTEXT
from hsmctl.status.rules.recordings import (
    EMPTIED_PLACE,
    PODLESS_EXPORTER,
    PROBLEM,
    RECORDINGS,
    SILENT_CLUSTER,
    STALE_SECONDS,
    kept_while_unseen,
)

OWN_RUNBOOK = "http://{{ or $labels.exporter $labels.instance `127.0.0.1:9555` }}/runbook"
"""The template for the URL of the runbook page that every exporter serves."""
_NAME = "{{ or $labels.name $labels.cluster $labels.context }}"
_CLUSTER = "{{ with $labels.name }}{{ . }}, {{ end }}{{ or $labels.cluster $labels.context }} in {{ $labels.region }}"
_EXPORTER = "{{ or $labels.exporter $labels.instance $labels.job }}"
_DEDICATED_CAUSES = {
    (StatusTopic.KEYS, StatusSeverity.CRITICAL): (Cause.MISSING, Cause.LASTING_GAP),
    (StatusTopic.REACH, StatusSeverity.WARNING): (Cause.LINK_DOWN,),
}
"""By topic and severity, the causes that have an alert of their own, and that general alerts exclude."""


@dataclass(frozen=True, slots=True)
class FindingAlert:
    """An alert on the findings of `status` about some topics."""

    name: str
    summary: str
    topics: tuple[StatusTopic, ...]
    after: str
    """How long a finding must last before the alert fires: the rule's `for`."""
    severities: tuple[StatusSeverity, ...] = (StatusSeverity.CRITICAL, StatusSeverity.WARNING)
    cause: Cause | None = None
    """The one cause that the alert is for; None for all causes that have no alert of their own."""

    def matches(self, finding: Problem) -> bool:
        """Return whether a finding meets the alert's condition; this is `expression` in Python."""
        if finding.topic not in self.topics or finding.severity not in self.severities:
            return False
        if self.cause:
            return finding.cause is self.cause
        return finding.cause not in _DEDICATED_CAUSES.get((finding.topic, finding.severity), ())

    def expression(self, severity: StatusSeverity) -> str:
        """Return the alert's PromQL condition for one severity.

        An alert with a `cause` selects that cause in `hsmctl_problem_level`, and has only one topic. Any other alert
        selects its topics in `hsmctl_finding_level`, and drops with `unless` the findings whose cause has an alert of
        its own. That match ignores the labels `cause` and `hsm`, which only the problem metric has.

        Labels that can change while a problem lasts, such as the grade of its evidence, are aggregated away, so that a
        change does not restart the alert.
        """
        if self.cause:
            return (
                f"max without (cause, hsm) ({_problem_selector(self.topics[0], (self.cause,))} == {severity.level:d})"
            )
        selector = ""
        if len(self.topics) < len(StatusTopic):
            pattern = "|".join(self.topics)
            selector = f'{{topic=~"{pattern}"}}'
        expression = f"max without (grade) (hsmctl_finding_level{selector} == {severity.level:d})"
        for topic in self.topics:
            if causes := _DEDICATED_CAUSES.get((topic, severity)):
                expression += f" unless ignoring (cause, hsm) {_problem_selector(topic, causes)}"
        return expression

    def description(self, severity: StatusSeverity) -> str:
        """Return the template for what is wrong and what to do. An older exporter has no words for that.

        `printf` quotes the labels, so the label of a key stays text in the query. The value of an alert that is only
        kept is the time since when its facts are unseen, and any other value is a level.
        """
        labels = ("job", "instance", "region", "cluster", "topic", "about")
        matchers = [*(f"{label}=%q" for label in labels), f'level="{severity}"']
        if self.cause:
            matchers.append(f'cause="{self.cause}"')
        values = " ".join(f"$labels.{label}" for label in labels)
        look_up = f"{{{{ with printf `{PROBLEM}{{{','.join(matchers)}}}` {values} | query }}}}"
        unseen = "{{ if gt $value 3.0 }} Not seen since {{ $value | printf `%.0f` | humanizeTimestamp }}.{{ end }}"
        words = "{{ . | first | label `what` }}." + unseen + " Next: {{ . | first | label `next` }}"
        without_words = "{{ $labels.topic }} {{ $labels.about }}." + unseen + " Next: " + _command("status")
        return _CLUSTER + ": " + look_up + words + "{{ else }}" + without_words + "{{ end }}"


def _command(verb: str) -> str:
    """Return the template for a command about an alert's cluster, or about its region if it has no cluster."""
    context = f"{{{{ if ne $labels.context `{UNNAMED_CONTEXT}` }}}} --context {{{{ $labels.context }}}}{{{{ end }}}}"
    command = Command(verb, cluster=Blank("{{- with $labels.cluster }} {{ . }}{{ end }}"))
    return command + context + " --region {{ $labels.region }}"


def _problem_selector(topic: StatusTopic, causes: tuple[Cause, ...]) -> str:
    return f'hsmctl_problem_level{{topic="{topic}",cause=~"{"|".join(causes)}"}}'


_T = StatusTopic
_S = StatusSeverity
FINDING_ALERTS = (
    FindingAlert("CloudHsmHsmFailed", "An HSM has failed, or none is active", (_T.HSM,), "1m", (_S.CRITICAL,)),
    FindingAlert("CloudHsmClusterState", "A cluster is degraded or not activated", (_T.STATE,), "5m"),
    FindingAlert("CloudHsmNoRedundancy", "One failure would stop a cluster", (_T.HSM, _T.ZONES), "15m", (_S.WARNING,)),
    FindingAlert("CloudHsmKeyMissing", "A key is missing on an HSM", (_T.KEYS,), "1m", (_S.CRITICAL,), Cause.MISSING),
    FindingAlert(
        "CloudHsmKeyCountGap", "An HSM keeps having fewer keys", (_T.KEYS,), "5m", (_S.CRITICAL,), Cause.LASTING_GAP
    ),
    FindingAlert("CloudHsmNotInSync", "Keys or users differ between HSMs", (_T.KEYS, _T.USERS), "15m"),
    FindingAlert("CloudHsmKeyStore", "A KMS key store has a problem", (_T.KMS,), "5m"),
    FindingAlert("CloudHsmClientBlocked", "A client cannot reach all HSMs", (_T.REACH,), "5m"),
    FindingAlert("CloudHsmLinkDown", "A link of a client is down", (_T.REACH,), "15m", (_S.WARNING,), Cause.LINK_DOWN),
    FindingAlert(
        "CloudHsmBackupOld", "The newest backup is old or missing, or a restore test failed", (_T.BACKUP,), "30m"
    ),
    FindingAlert("CloudHsmCertificateExpiry", "A certificate expires or has expired", (_T.CERTIFICATE,), "1h"),
    FindingAlert("CloudHsmCapacity", "A limit of a cluster is almost reached", (_T.CAPACITY,), "15m"),
    FindingAlert("CloudHsmMigration", "A migration is due or under way", (_T.TYPE,), "1h"),
    FindingAlert("CloudHsmUnfinishedWork", "A hold or an operation is left open", (_T.HOLD, _T.OPERATION), "4h"),
    FindingAlert("CloudHsmUnknown", "A fact about a cluster cannot be read", tuple(_T), "15m", (_S.UNKNOWN,)),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Rule:
    """One alerting rule; `summary` and `description` are templates."""

    name: str
    condition: str
    summary: str
    description: str
    after: str = "10m"
    severity: StatusSeverity = StatusSeverity.WARNING
    is_kept: bool = True
    """Whether its condition needs an exporter's series, so that it must be kept while these are absent."""


_CLUSTERS_OF_TARGET = (
    "{{ range printf `" + SILENT_CLUSTER + "{job=%q,instance=%q,region=~%q}` $labels.job $labels.instance"
    " (or $labels.region `.*`) | query }} {{ or .Labels.name .Labels.cluster }}{{ else }} none known{{ end }}"
)
_DOWN_BY_EXPORTER = 'min by (job, exporter) (up{job=~"hsmctl.*",exporter!=""}) == 0'
_FAILED_JOBS = (
    'kube_job_status_start_time{job_name=~"hsmctl-sync-check.*"}'
    ' and on (namespace, job_name) kube_job_failed{condition="true"} == 1'
)
_MONITORING_RULES = (
    _Rule(
        name="HsmctlNotRead",
        condition=f"(hsmctl_probe_success == 0 or hsmctl_place_read == 0) unless {EMPTIED_PLACE} == 1",
        summary="A cluster or region cannot be read",
        description=f"{{{{ $labels.instance }}}} cannot read {{{{ $labels.region }}}}, or find its cluster there."
        f" Clusters:{_CLUSTERS_OF_TARGET}. The log of {_EXPORTER} has the reason. Next: " + _command("status"),
    ),
    _Rule(
        name="HsmctlStale",
        condition=f"time() - hsmctl_collection_time_seconds > {STALE_SECONDS}",
        summary="Metrics are older than 15 minutes",
        description=f"{_EXPORTER} has old metrics. Clusters:{_CLUSTERS_OF_TARGET}."
        " Next, on that host: systemctl status 'hsmctl-metrics.*'",
    ),
    # An exporter with probes is a target of two jobs. Only the job of the probes names it in a label, and alerts.
    _Rule(
        name="HsmctlExporterDown",
        condition=f'{_DOWN_BY_EXPORTER} or min by (job) (up{{job=~"hsmctl.*",exporter=""}} == 0 unless on (instance)'
        f' label_replace({_DOWN_BY_EXPORTER}, "instance", "$1", "exporter", "(.+)") or {PODLESS_EXPORTER})',
        summary="An exporter does not answer",
        description="No answer from{{ with $labels.exporter }} {{ . }}{{ else }}"
        '{{ range printf `up{job=%q,exporter=""} == 0` $labels.job | query }} {{ .Labels.instance }}'
        "{{ else }} {{ $labels.job }}{{ end }}{{ end }}. Clusters:"
        "{{ range printf `" + SILENT_CLUSTER + "{job=%q,exporter=%q} == 1` $labels.job $labels.exporter | query }}"
        " {{ or .Labels.name .Labels.cluster }}{{ else }} none known{{ end }}."
        " Next, on that host: systemctl status hsmctl-metrics.service;"
        " in Kubernetes: kubectl describe pods -A -l app.kubernetes.io/instance={{ $labels.job }}",
        is_kept=False,
    ),
    # It does not begin while one of the alerts above gives the reason.
    _Rule(
        name="HsmctlNoMetrics",
        condition='absent(hsmctl_cluster_level) unless on () (ALERTS{alertname=~"HsmctlExporterDown|HsmctlNotRead"}'
        ' unless on () ALERTS{alertname="HsmctlNoMetrics",alertstate="firing"})',
        summary="No cluster is monitored",
        description="Prometheus has no metrics of any cluster. Next, compare its targets with: hsmctl help fleets",
        is_kept=False,
    ),
    _Rule(
        name="HsmctlCronJobFailed",
        condition=f'max by (namespace, cronjob) (label_replace({_FAILED_JOBS}, "cronjob", "$1", "job_name", "(.+)-.+"))'
        " > max by (namespace, cronjob) (kube_cronjob_status_last_successful_time or kube_cronjob_info * 0)",
        summary="The CronJob that checks keys fails",
        description="{{ $labels.cronjob }} has failed, and has not passed since."
        " Next: kubectl logs -n {{ $labels.namespace }} -l app.kubernetes.io/instance={{ $labels.cronjob }}",
        after="1m",
        is_kept=False,
    ),
)
"""The alerts about the monitoring itself."""


def rules_file(runbook: str, sync_max_age: float = 3600.0) -> str:
    """Return the recording rules and the alert rules as YAML. They are one group, because their order matters.

    Args:
        runbook: The URL of the runbook; each alert links to it with its own name as the anchor.
        sync_max_age: The seconds without a check of a cluster's keys after which that raises an alert.
    """
    lines = ["groups:", "  - name: hsmctl", "    rules:"]
    for name, expression in RECORDINGS.items():
        lines += [f"      - record: {name}", "        expr: |", indent(expression, " " * 10)]
    for rule in (*_finding_rules(), *_MONITORING_RULES, _stopped_check_rule(sync_max_age)):
        lines += _rule_lines(rule, runbook)
    return "\n".join(lines) + "\n"


def _finding_rules() -> Iterator[_Rule]:
    """Yield a rule for each alert and severity. All its alerts about one cluster share their summary."""
    for alert in FINDING_ALERTS:
        for severity in alert.severities:
            yield _Rule(
                name=alert.name,
                condition=alert.expression(severity),
                summary=f"{_NAME}: {alert.summary}",
                description=alert.description(severity),
                after=alert.after,
                severity=severity,
            )


def _stopped_check_rule(sync_max_age: float) -> _Rule:
    """Return the rule for a cluster with several active HSMs whose keys were not listed recently, or never.

    It leaves out clusters whose keys are meant to be only counted, and the temporary cluster of a restore test.
    """
    return _Rule(
        name="HsmctlSyncCheckStopped",
        condition='max without (state) (hsmctl_cluster_hsms{state="active"}) > 1'
        f" unless time() - hsmctl_last_key_check_time_seconds < {sync_max_age:.0f}"
        " unless hsmctl_count_only"
        f" unless on (cluster) {_problem_selector(_T.STATE, (Cause.RESTORE_TEST,))}",
        summary=f"{_NAME}: The keys of a cluster are not checked",
        description=f"{_CLUSTER}: no recent check has listed its keys. The log of {_EXPORTER} says why a check fails."
        " Next: " + _command("sync check"),
        after="15m",
    )


def _rule_lines(rule: _Rule, runbook: str) -> Iterator[str]:
    severity = _S.CRITICAL if rule.severity is _S.CRITICAL else _S.WARNING  # unknown pages nobody
    expression = kept_while_unseen(rule.condition, rule.name, severity) if rule.is_kept else rule.condition
    yield f"      - alert: {rule.name}"
    yield "        expr: |"
    yield indent(expression, " " * 10)
    yield f"        for: {rule.after}"
    yield "        labels:"
    yield f"          severity: {severity}"
    yield "        annotations:"
    yield f"          summary: {json.dumps(rule.summary)}"
    yield f"          description: {json.dumps(rule.description)}"
    yield f"          runbook_url: {json.dumps(f'{runbook}#{rule.name.lower()}')}"
