"""Writes the recording rules and the alerts as the commented YAML file that `metrics rules` prints.

Whoever loads the file maintains it, so it explains itself, and says once what the alerts share. Their common
description is a YAML anchor.
"""

import json
from collections.abc import Iterable, Iterator
from textwrap import indent, wrap

from hsmctl.status.rules.alerts import (
    FINDING_ALERTS,
    FINDING_DESCRIPTION,
    MONITORING_ALERTS,
    FindingAlert,
    MonitoringAlert,
    finding_conditions,
)
from hsmctl.status.rules.problem import StatusSeverity
from hsmctl.status.rules.recordings import (
    FACTS,
    HIDDEN_CONDITION,
    KEEPING,
    KEPT_CONDITION,
    SEEN_CONDITION,
    SUMMARIES,
    Recording,
    monitoring_conditions,
)

_HEADER = f"""\
# Prometheus rules for hsmctl, printed by `hsmctl metrics rules`. `hsmctl help runbook` explains each alert.
# An exporter reports each finding of `hsmctl status` with a topic, a subject (`about`) and a level: 1 warning,
# 2 critical, 3 unknown. A "place" is one region of a context, as one target of Prometheus reports it.
# 1. {SEEN_CONDITION} has what is wrong now. The limits for backups and the like are the exporter's.
# 2. A series also ends when its exporter dies or cannot read AWS. That is no cure, so {HIDDEN_CONDITION}
#    has the earlier conditions whose end cannot be seen, and {KEPT_CONDITION} carries them on for up to a day.
# 3. The alerts select from {KEPT_CONDITION}, so they end with a seen cure, after that day, or with their target.
# A rule that reads its own name, or that of a later rule, gets the value of the last evaluation. So keep the rules in
# one group and in this order, load them once, and evaluate them at least every two minutes.
# You can change an alert's `for`, severity and annotations, and add labels of new names. Bare times are seconds."""
_OWN_RUNBOOK = "http://{{ or $labels.exporter $labels.instance }}/runbook"
"""The template for the URL of the runbook page that every exporter serves."""
_PRINTED_RUNBOOK = "hsmctl help runbook"
_RULE_INDENT = " " * 6
_COMMENT_WIDTH = 112


def rules_file(runbook: str | None = None, sync_max_age: float = 3600.0) -> str:
    """Return the recording rules and the alert rules as YAML. They are one group, because their order matters.

    Args:
        runbook: The URL of the runbook, by default the exporter's; each alert links to its own name as the anchor.
        sync_max_age: The seconds without a check of a cluster's keys after which that raises an alert.
    """
    conditions = (*finding_conditions(), *monitoring_conditions(sync_max_age))
    sections = {
        "What is monitored, and what of it can be seen": map(_recording_lines, FACTS),
        "1. What is wrong now": map(_recording_lines, conditions),
        "2. What lasts while it cannot be seen": map(_recording_lines, KEEPING),
        "For the dashboard, and for your own queries": map(_recording_lines, SUMMARIES),
        "3. Alerts about clusters": (_finding_lines(alert, runbook) for alert in FINDING_ALERTS),
        "Alerts about the monitoring itself": (_monitoring_lines(alert, runbook) for alert in MONITORING_ALERTS),
    }
    blocks = []
    for title, rules in sections.items():
        blocks += [f"# ---- {title} ----", *map("\n".join, rules)]
    body = indent("\n\n".join(blocks), _RULE_INDENT)
    return f"{_HEADER}\ngroups:\n  - name: hsmctl\n    rules:\n{body}\n"


def _comment_lines(text: str) -> Iterable[str]:
    return wrap(text, _COMMENT_WIDTH, initial_indent="# ", subsequent_indent="# ", break_on_hyphens=False)


def _expression_lines(expression: str) -> Iterator[str]:
    if "\n" in expression:
        yield "  expr: |"
        yield indent(expression, " " * 4)
    else:
        yield f"  expr: {expression}"


def _recording_lines(recording: Recording) -> Iterator[str]:
    yield from _comment_lines(recording.comment)
    yield f"- record: {recording.name}"
    yield from _expression_lines(recording.expression)
    for name, value in recording.labels.items():
        yield f"  labels: {{{name}: {value}}}"


def _alert_lines(name: str, expression: str, after: str, severity: StatusSeverity) -> Iterator[str]:
    yield f"- alert: {name}"
    yield from _expression_lines(expression)
    yield f"  for: {after}"
    yield "  labels:"
    yield f"    severity: {'critical' if severity is StatusSeverity.CRITICAL else 'warning'}"  # unknown pages nobody


def _finding_lines(alert: FindingAlert, runbook: str | None) -> Iterator[str]:
    """Yield a rule for each severity of an alert; the later ones share the annotations of the first."""
    first, *others = alert.severities
    yield from _comment_lines(alert.comment)
    yield from _alert_lines(alert.name, alert.expression(first), alert.after, first)
    yield f"  annotations: &{alert.name}" if others else "  annotations:"
    yield f"    summary: {json.dumps(alert.summary_template)}"
    if alert is FINDING_ALERTS[0]:
        yield "    # All alerts about clusters share this text. It looks up the problem's words, which are no labels of"
        yield "    # the alert, because other words would then make it another alert. It must stand before its uses."
        yield "    description: &problem >-"
        yield indent(FINDING_DESCRIPTION, " " * 6)
    else:
        yield "    description: *problem"
    yield _runbook_line(alert.name, runbook or _OWN_RUNBOOK)
    for severity in others:
        yield from _alert_lines(alert.name, alert.expression(severity), alert.after, severity)
        yield f"  annotations: *{alert.name}"


def _monitoring_lines(alert: MonitoringAlert, runbook: str | None) -> Iterator[str]:
    yield from _comment_lines(alert.comment)
    yield from _alert_lines(alert.name, alert.expression, alert.after, StatusSeverity.WARNING)
    yield "  annotations:"
    yield f"    summary: {json.dumps(alert.summary)}"
    yield "    description: >-"
    yield indent(alert.description, " " * 6)
    if runbook or alert.has_exporter:
        yield _runbook_line(alert.name, runbook or _OWN_RUNBOOK)
    else:
        yield f"    runbook_url: {_PRINTED_RUNBOOK}"


def _runbook_line(name: str, runbook: str) -> str:
    return f"    runbook_url: {json.dumps(f'{runbook}#{name.lower()}')}"
