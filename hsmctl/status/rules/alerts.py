"""The alerts that hsmctl ships for Prometheus. The manual's page `runbook` has a section for each."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass

from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic

OWN_RUNBOOK = "http://{{ or $labels.exporter $labels.instance `127.0.0.1:9555` }}/runbook"
"""The page that every exporter serves."""
_CLUSTER = "{{ $labels.cluster }} {{ $labels.name }} in {{ $labels.region }}: {{ $labels.topic }} {{ $labels.about }}"
_NAMED_CLUSTER = "{{ $labels.cluster }} {{ $labels.name }} in {{ $labels.region }}"
_OWN_ALERTS = {
    (StatusTopic.KEYS, StatusSeverity.CRITICAL): (Cause.MISSING, Cause.LASTING_GAP),
    (StatusTopic.REACH, StatusSeverity.WARNING): (Cause.LINK_DOWN,),
}
"""By topic and severity, the causes that have an alert of their own."""
_TARGET = "{{ or $labels.instance $labels.exporter $labels.job }} {{ $labels.region }}"


@dataclass(frozen=True, slots=True)
class FindingAlert:
    """An alert on the findings of `status` about some topics."""

    name: str
    summary: str
    topics: tuple[StatusTopic, ...]
    after: str
    """How long a finding must last."""
    severities: tuple[StatusSeverity, ...] = (StatusSeverity.CRITICAL, StatusSeverity.WARNING)
    cause: Cause | None = None
    """The one cause that it is for."""

    def matches(self, finding: Problem) -> bool:
        """Return whether a finding meets its condition."""
        if finding.topic not in self.topics or finding.severity not in self.severities:
            return False
        if self.cause:
            return finding.cause is self.cause
        return finding.cause not in _OWN_ALERTS.get((finding.topic, finding.severity), ())

    def expression(self, severity: StatusSeverity) -> str:
        """Return its condition for one severity; a change of the grade does not start it anew."""
        if self.cause:
            return f"max without (cause, hsm) ({_problems(self.topics[0], (self.cause,))} == {severity.level:d})"
        selector = ""
        if len(self.topics) < len(StatusTopic):
            pattern = "|".join(self.topics)
            selector = f'{{topic=~"{pattern}"}}'
        expression = f"max without (grade) (hsmctl_finding_level{selector} == {severity.level:d})"
        for topic in self.topics:
            if causes := _OWN_ALERTS.get((topic, severity)):
                expression += f" unless ignoring (cause, hsm) {_problems(topic, causes)}"
        return expression


def _problems(topic: StatusTopic, causes: tuple[Cause, ...]) -> str:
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

MONITORING_ALERTS = (
    ("HsmctlNotRead", "A cluster or region cannot be read", "hsmctl_probe_success == 0 or hsmctl_place_read == 0"),
    ("HsmctlStale", "Metrics are older than 15 minutes", "time() - hsmctl_collection_time_seconds > 900"),
    ("HsmctlExporterDown", "An exporter does not answer", 'min by (job, exporter) (up{job=~"hsmctl.*"}) == 0'),
    ("HsmctlNoMetrics", "No cluster is monitored", "absent(hsmctl_cluster_level)"),
)
"""Name, summary and expression of the alerts about the monitoring itself."""


def rules_file(runbook: str, sync_max_age: float = 3600.0) -> str:
    """Return the rules as YAML; the link of each is `runbook` with its name as the anchor."""
    lines = ["groups:", "  - name: hsmctl", "    rules:"]
    for alert in FINDING_ALERTS:
        for severity in alert.severities:
            lines += _rule(alert.name, alert.expression(severity), alert.after, severity)
            lines += _annotations(alert.name, alert.summary, _CLUSTER, runbook)
    for name, summary, expression in MONITORING_ALERTS:
        lines += [*_rule(name, expression, "10m", _S.WARNING), *_annotations(name, summary, _TARGET, runbook)]
    unchecked = (
        'max without (state) (hsmctl_cluster_hsms{state="active"}) > 1'
        f" unless time() - hsmctl_last_key_check_time_seconds < {sync_max_age:.0f}"
        " unless hsmctl_count_only"
        f" unless on (cluster) {_problems(_T.STATE, (Cause.RESTORE_TEST,))}"
    )
    lines += _rule("HsmctlSyncCheckStopped", unchecked, "15m", _S.WARNING)
    lines += _annotations("HsmctlSyncCheckStopped", "The keys of a cluster are not checked", _NAMED_CLUSTER, runbook)
    return "\n".join(lines) + "\n"


def _rule(name: str, expression: str, after: str, severity: StatusSeverity) -> Iterator[str]:
    yield f"      - alert: {name}"
    yield f"        expr: {expression}"
    yield f"        for: {after}"
    yield "        labels:"
    label = _S.CRITICAL if severity is _S.CRITICAL else _S.WARNING  # unknown pages nobody
    yield f"          severity: {label}"


def _annotations(name: str, summary: str, about: str, runbook: str) -> Iterator[str]:
    yield "        annotations:"
    yield f"          summary: {summary}"
    yield f"          description: {json.dumps(f'{about} (hsmctl help runbook)')}"
    yield f"          runbook_url: {json.dumps(f'{runbook}#{name.lower()}')}"
