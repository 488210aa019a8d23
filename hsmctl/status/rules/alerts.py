"""Generates the Prometheus alert rules that `metrics rules` prints. The manual's `runbook` explains each alert.

Most alerts fire on the *findings* of `status`. A finding has a topic, such as keys or backup, and may have a cause,
such as a missing key. Findings are exported by topic as `hsmctl_finding_level`, and by topic and cause as
`hsmctl_problem_level`. The value of both is the severity: 0 ok, 1 warning, 2 critical, 3 unknown. The other alerts
watch the monitoring itself.

One problem should raise one alert. A missing key, for example, has the fast alert CloudHsmKeyMissing, so the general
CloudHsmNotInSync excludes that cause.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass

from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic

OWN_RUNBOOK = "http://{{ or $labels.exporter $labels.instance `127.0.0.1:9555` }}/runbook"
"""The template for the URL of the runbook page that every exporter serves."""
_FINDING_DESCRIPTION = (
    "{{ $labels.cluster }} {{ $labels.name }} in {{ $labels.region }}: {{ $labels.topic }} {{ $labels.about }}"
)
_CLUSTER_DESCRIPTION = "{{ $labels.cluster }} {{ $labels.name }} in {{ $labels.region }}"
_DEDICATED_CAUSES = {
    (StatusTopic.KEYS, StatusSeverity.CRITICAL): (Cause.MISSING, Cause.LASTING_GAP),
    (StatusTopic.REACH, StatusSeverity.WARNING): (Cause.LINK_DOWN,),
}
"""By topic and severity, the causes that have an alert of their own, and that general alerts exclude."""
_TARGET_DESCRIPTION = "{{ or $labels.instance $labels.exporter $labels.job }} {{ $labels.region }}"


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

MONITORING_ALERTS = (
    ("HsmctlNotRead", "A cluster or region cannot be read", "hsmctl_probe_success == 0 or hsmctl_place_read == 0"),
    ("HsmctlStale", "Metrics are older than 15 minutes", "time() - hsmctl_collection_time_seconds > 900"),
    ("HsmctlExporterDown", "An exporter does not answer", 'min by (job, exporter) (up{job=~"hsmctl.*"}) == 0'),
    ("HsmctlNoMetrics", "No cluster is monitored", "absent(hsmctl_cluster_level)"),
)
"""Name, summary and expression of the alerts about the monitoring itself."""


def rules_file(runbook: str, sync_max_age: float = 3600.0) -> str:
    """Return the alert rules as YAML.

    The last rule, HsmctlSyncCheckStopped, fires for a cluster with several active HSMs whose keys were not listed
    recently, or never. It leaves out clusters whose keys are meant to be only counted (`hsmctl_count_only`), and the
    temporary cluster of a restore test.

    Args:
        runbook: The URL of the runbook; each alert links to it with its own name as the anchor.
        sync_max_age: The seconds without a check of a cluster's keys after which that raises an alert.
    """
    lines = ["groups:", "  - name: hsmctl", "    rules:"]
    for alert in FINDING_ALERTS:
        for severity in alert.severities:
            lines += _rule_lines(alert.name, alert.expression(severity), alert.after, severity)
            lines += _annotation_lines(alert.name, alert.summary, _FINDING_DESCRIPTION, runbook)
    for name, summary, expression in MONITORING_ALERTS:
        lines += [
            *_rule_lines(name, expression, "10m", _S.WARNING),
            *_annotation_lines(name, summary, _TARGET_DESCRIPTION, runbook),
        ]
    unchecked = (
        'max without (state) (hsmctl_cluster_hsms{state="active"}) > 1'
        f" unless time() - hsmctl_last_key_check_time_seconds < {sync_max_age:.0f}"
        " unless hsmctl_count_only"
        f" unless on (cluster) {_problem_selector(_T.STATE, (Cause.RESTORE_TEST,))}"
    )
    lines += _rule_lines("HsmctlSyncCheckStopped", unchecked, "15m", _S.WARNING)
    lines += _annotation_lines(
        "HsmctlSyncCheckStopped", "The keys of a cluster are not checked", _CLUSTER_DESCRIPTION, runbook
    )
    return "\n".join(lines) + "\n"


def _rule_lines(name: str, expression: str, after: str, severity: StatusSeverity) -> Iterator[str]:
    yield f"      - alert: {name}"
    yield f"        expr: {expression}"
    yield f"        for: {after}"
    yield "        labels:"
    label = _S.CRITICAL if severity is _S.CRITICAL else _S.WARNING  # unknown pages nobody
    yield f"          severity: {label}"


def _annotation_lines(name: str, summary: str, description: str, runbook: str) -> Iterator[str]:
    yield "        annotations:"
    yield f"          summary: {summary}"
    yield f"          description: {json.dumps(f'{description} (hsmctl help runbook)')}"
    yield f"          runbook_url: {json.dumps(f'{runbook}#{name.lower()}')}"
