"""The recording rules by which Prometheus remembers what an exporter cannot tell it now.

A series ends when AWS throttles a read, and when its exporter restarts or dies. That is no cure, and only Prometheus is
there to know it. So each rule here repeats its own last value for as long as the facts are unseen. The alerts and the
dashboard read these series. They are evaluated in this order, before the alerts, and need nothing newer than
Prometheus 2.34.

A scrape can be stored between two rules. So each rule reads in one expression both whether something is there, and
whether it can be seen.

A *place* is one region of a context, as one target of Prometheus reports it.
"""

from __future__ import annotations

SCRAPE_TIME = "hsmctl:place:scrape_time_seconds"
"""The time of each place's last scrape, as the evaluation of the rules began."""
MONITORED_PLACE = "hsmctl:place:monitored"
"""1 for each place until its target is removed, whether or not that target answers."""
EMPTIED_PLACE = "hsmctl:place:emptied"
"""For each place that has had a cluster, 1 if AWS says that all are gone, and else 0. A place that never had one may
be a mistyped target."""
PROBLEM = "hsmctl:problem:seen_time_seconds"
"""When each problem was last seen, with the labels of `hsmctl_problem_info`."""
KEPT_ALERT = "hsmctl:alert:unseen_time_seconds"
"""Since when the facts of an alert are unseen, with the alert's labels."""
SILENT_CLUSTER = "hsmctl:cluster:silent"
"""For each monitored cluster, 1 if there are no current metrics of it, and else 0."""
CLUSTER_LEVEL = "hsmctl:cluster:level"
"""`hsmctl_cluster_level`, but a cluster stays critical while it is unseen. Any other is unknown if it is silent, or if
its keys are not checked."""
HSM_LEVEL = "hsmctl:hsm:level"
"""`hsmctl_hsm_level`, but the HSMs of a silent cluster are unknown."""

STALE_SECONDS = 900
_LONGEST_SECONDS = 24 * 3600
_GRACE_SECONDS = 240
"""How long a target may be absent, as while its pod is recreated. With one more evaluation, that is five minutes."""
_GRACE = f"[{_GRACE_SECONDS}s]"
PODLESS_EXPORTER = (
    'label_replace(max by (deployment) (kube_deployment_spec_replicas{deployment=~"hsmctl-exporter.*"} > 0'
    f" and min_over_time(kube_deployment_status_replicas_available{_GRACE}) == 0),"
    ' "job", "$1", "deployment", "(.+)") * 0 unless on (job) up'
)
"""0 for the job of each Deployment of `metrics deployment` that should have a pod, and has none. Without a pod there is
no target, as if it had been removed on purpose; only kube-state-metrics can tell the difference. A new pod has the
grace time to become a target."""
UNCHECKED = 'alertname="HsmctlSyncCheckStopped",alertstate="firing"'
"""The matchers that select from `ALERTS` the clusters whose keys are not checked."""
_PLACE = "(job, instance, context, region)"
_CLUSTER = "(job, instance, cluster)"
_SUBJECT = "(job, instance, context, region, cluster, topic, about)"
_ALERTS = 'max without (alertstate) (ALERTS{{alertname=~"{}"}})'
_ANSWERED_PLACE = "(hsmctl_place_read == 1 or hsmctl_region_collected == 1)"
_UNSEEN_PLACE = f"({MONITORED_PLACE} unless on {_PLACE} {_ANSWERED_PLACE})"

# The last case: a list of targets that was made while AWS failed has the region in place of its clusters.
_MONITORED_PLACE = f"""\
group by {_PLACE} (
  last_over_time(hsmctl_place_read{_GRACE})
  or last_over_time(hsmctl_probe_success{_GRACE})
  or last_over_time(hsmctl_region_collected{_GRACE})
  or {MONITORED_PLACE} and on (job, instance) (min_over_time(up{_GRACE}) == 0 or hsmctl_collections_total == 0)
  or {MONITORED_PLACE} and on (job) ({PODLESS_EXPORTER})
  or {MONITORED_PLACE} and on (job, context, region)
    min_over_time(hsmctl_probe_success{{instance!~".*/cluster-.*"}}{_GRACE}) == 0
)"""

_EMPTIED_PLACE = f"""\
max without (cluster, name) (hsmctl_cluster_level) * 0
or last_over_time({EMPTIED_PLACE}[1h]) * 0 + 1 and on {_PLACE} {_ANSWERED_PLACE}
or {EMPTIED_PLACE} * 0 and on {_PLACE} {MONITORED_PLACE}"""

_PROBLEM = f"""\
hsmctl_problem_info * time()
or ignoring (what, next) (
  {PROBLEM} and on {_PLACE} {_UNSEEN_PLACE}
  or {PROBLEM} and on (job, instance, context, region, cluster, source) hsmctl_blind_spot
  or {PROBLEM} and on {_SUBJECT} hsmctl_blind_spot
) > time() - {_LONGEST_SECONDS}"""

# An alert that is only pending is kept for the grace time. That saves its wait, but one sighting does not make it fire.
_KEPT_ALERT = f"""\
({KEPT_ALERT} or {_ALERTS.format("CloudHsm.+|Hsmctl.+")} * time()) > time() - {_LONGEST_SECONDS}
and (
  {_ALERTS.format("CloudHsm.+|HsmctlSyncCheckStopped")} and on {_PLACE} {_UNSEEN_PLACE}
  or {_ALERTS.format("CloudHsm.+")} and on {_SUBJECT} ({PROBLEM} < time())
  or {_ALERTS.format("HsmctlNotRead")} and on {_PLACE} {_UNSEEN_PLACE}
    unless on {_PLACE} (hsmctl_place_read or hsmctl_probe_success)
  or {_ALERTS.format("HsmctlStale")} and on (job, instance) {_UNSEEN_PLACE}
    unless on (job, instance) hsmctl_collection_time_seconds
)
unless ({KEPT_ALERT} <= time() - {_GRACE_SECONDS} and ignoring (alertstate) ALERTS{{alertstate="pending"}})"""

_SILENT_CLUSTER = f"""\
hsmctl_cluster_level * 0 + 1 and on (job, instance) time() - hsmctl_collection_time_seconds > {STALE_SECONDS}
or hsmctl_cluster_level * 0
or {SILENT_CLUSTER} * 0 + 1 and on {_PLACE} {_UNSEEN_PLACE}"""

_CLUSTER_LEVEL = f"""\
{SILENT_CLUSTER} * 0 + 2 and on {_CLUSTER}
  ({PROBLEM}{{level="critical"}} or ALERTS{{severity="critical"}} and ignoring (alertstate) {KEPT_ALERT})
or ({SILENT_CLUSTER} == 1) * 3
or (hsmctl_cluster_level < 2) * 0 + 3 and on {_CLUSTER} ALERTS{{{UNCHECKED}}}
or hsmctl_cluster_level"""

_HSM_LEVEL = f"""\
(hsmctl_hsm_level or {HSM_LEVEL}) * 0 + 3 and on {_CLUSTER} {SILENT_CLUSTER} == 1
or hsmctl_hsm_level"""

RECORDINGS = {
    SCRAPE_TIME: "timestamp(hsmctl_place_read)",
    MONITORED_PLACE: _MONITORED_PLACE,
    EMPTIED_PLACE: _EMPTIED_PLACE,
    PROBLEM: _PROBLEM,
    KEPT_ALERT: _KEPT_ALERT,
    SILENT_CLUSTER: _SILENT_CLUSTER,
    CLUSTER_LEVEL: _CLUSTER_LEVEL,
    HSM_LEVEL: _HSM_LEVEL,
}
"""The expression of each recorded series, in the order of evaluation."""


def kept_while_unseen(condition: str, alert: str, severity: str) -> str:
    """Return an alert's expression: its condition, or else the alerts that it had when their facts were last seen.

    An alert also waits for the next evaluation if a scrape has arrived that the recording rules have not seen.
    """
    matchers = f'{{alertname="{alert}",severity="{severity}"}}'
    new_scrapes = f"{SCRAPE_TIME} unless {SCRAPE_TIME} == timestamp(hsmctl_place_read)"
    kept = f"{KEPT_ALERT}{matchers} or ALERTS{matchers} and on (job, instance) ({new_scrapes})"
    return f"{condition}\nor on {_SUBJECT} max without (alertname, alertstate, severity) (\n  {kept}\n)"
