"""The recording rules by which Prometheus remembers what an exporter cannot tell it now.

A series ends when AWS throttles a read, and when its exporter restarts or dies. That is no cure, and only Prometheus is
there to know it. So some rules here repeat their own last value for as long as the facts are unseen. The alerts and the
dashboard read these series. Each rule's comment is printed with it, and says what it holds. They need nothing newer
than Prometheus 2.34.

A scrape can be stored between two rules. So a rule that repeats itself reads in one expression both whether something
is there, and whether it can be seen, or else it waits for the next evaluation.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

SCRAPE_TIME = "hsmctl:place:scrape_time_seconds"
PODLESS_JOB = "hsmctl:exporter:podless"
MONITORED_PLACE = "hsmctl:place:monitored"
UNSEEN_PLACE = "hsmctl:place:unseen"
EMPTIED_PLACE = "hsmctl:place:emptied"
PROBLEM = "hsmctl:problem:seen_time_seconds"
SEEN_CONDITION = "hsmctl:condition:seen"
WAITING_CONDITION = "hsmctl:condition:waiting"
REPLACED_CONDITION = "hsmctl:condition:replaced"
HIDDEN_CONDITION = "hsmctl:condition:hidden"
KEPT_CONDITION = "hsmctl:condition:kept"
SILENT_CLUSTER = "hsmctl:cluster:silent"
CLUSTER_LEVEL = "hsmctl:cluster:level"
HSM_LEVEL = "hsmctl:hsm:level"

NOT_READ = "not-read"
STALE = "stale"
UNCHECKED = "keys-not-checked"
"""With the two above, the label `cause` of the conditions about the monitoring itself."""

STALE_SECONDS = 900
_LONGEST_SECONDS = 24 * 3600
_GRACE_SECONDS = 240
"""How long a target may be absent, as while its pod is recreated. With one more evaluation, that is five minutes."""
_GRACE = f"[{_GRACE_SECONDS}s]"
_FIRST_CHECK_SECONDS = 900
"""How long an exporter that takes over has for its first key check. Then HsmctlSyncCheckStopped fires."""
PLACE = "(job, instance, context, region)"
_CLUSTER = "(job, instance, cluster)"
_SUBJECT = "(job, instance, context, region, cluster, topic, about)"
_ANY_TARGET = "(region, cluster, topic, about, severity, cause)"
_ANSWERED_PLACE = "(hsmctl_place_read == 1 or hsmctl_region_collected == 1)"
_UNSEEN_NOW = f"{MONITORED_PLACE} unless on {PLACE} {_ANSWERED_PLACE}"
_OUR_ALERTS = 'alertname=~"CloudHsm.+|Hsmctl.+"'


@dataclass(frozen=True, slots=True)
class Recording:
    """One recording rule. A line of its expression that begins with `#` is a comment in PromQL."""

    name: str
    comment: str
    expression: str
    labels: Mapping[str, str] = field(default_factory=dict)


FACTS = (
    Recording(
        SCRAPE_TIME,
        "The time of each place's last scrape, as this evaluation began.",
        "timestamp(hsmctl_place_read)",
    ),
    Recording(
        PODLESS_JOB,
        "0 for an exporter's Deployment that should have a pod and has none. Without a pod there is no target, as if it"
        " had been removed on purpose; only kube-state-metrics can tell the difference.",
        f"""\
label_replace(max by (deployment) (
  kube_deployment_spec_replicas{{deployment=~"hsmctl-exporter.*"}} > 0
  and min_over_time(kube_deployment_status_replicas_available{_GRACE}) == 0
), "job", "$1", "deployment", "(.+)") * 0 unless on (job) up""",
    ),
    Recording(
        MONITORED_PLACE,
        f"1 for each place, whether or not its target answers, until {_GRACE_SECONDS} s after that is removed.",
        f"""\
group by {PLACE} (
  last_over_time(hsmctl_place_read{_GRACE})
  or last_over_time(hsmctl_probe_success{_GRACE})
  or last_over_time(hsmctl_region_collected{_GRACE})
  # Its exporter is down, is starting, or has no pod.
  or {MONITORED_PLACE} and on (job, instance) (min_over_time(up{_GRACE}) == 0 or hsmctl_collections_total == 0)
  or {MONITORED_PLACE} and on (job) {PODLESS_JOB}
  # If AWS fails while an exporter lists its targets, one failing target for the region replaces those of the clusters.
  or {MONITORED_PLACE} and on (job, context, region)
    min_over_time(hsmctl_probe_success{{instance!~".*/cluster-.*"}}{_GRACE}) == 0
)""",
    ),
    Recording(
        UNSEEN_PLACE,
        "1 for each monitored place without an answer: its exporter is down, or cannot read AWS.",
        _UNSEEN_NOW,
    ),
    Recording(
        EMPTIED_PLACE,
        "For each place that has had a cluster, 1 if AWS says that all are gone, and else 0. A place that never had one"
        " may be a mistyped target. The [1h] bridges a restart of Prometheus.",
        f"""\
max without (cluster, name) (hsmctl_cluster_level) * 0
or last_over_time({EMPTIED_PLACE}[1h]) * 0 + 1 and on {PLACE} {_ANSWERED_PLACE}
or {EMPTIED_PLACE} * 0 and on {PLACE} {MONITORED_PLACE}""",
    ),
    Recording(
        PROBLEM,
        "When each problem was last seen. Its labels `what` and `next` are the words of a page.",
        f"""\
hsmctl_problem_info * time()
or ignoring (what, next, name, exporter) (
  # The same as {UNSEEN_PLACE}, but a scrape may have arrived since that was recorded.
  {PROBLEM} and on {PLACE}
    ({_UNSEEN_NOW})
  # The exporter answers, but says that it could not read the problem's source, or its subject.
  or {PROBLEM} and on (job, instance, context, region, cluster, source) hsmctl_blind_spot
  or {PROBLEM} and on {_SUBJECT} hsmctl_blind_spot
) > time() - {_LONGEST_SECONDS}""",
    ),
)
"""What is monitored, and what of it can be seen."""


def monitoring_conditions(sync_max_age: float) -> tuple[Recording, ...]:
    """Return the conditions about the monitoring itself that need an exporter's series, and so must be kept."""
    return (
        Recording(
            SEEN_CONDITION,
            "A place cannot be read, and not because its clusters were deleted.",
            f"(hsmctl_probe_success == 0 or hsmctl_place_read == 0) unless on {PLACE} {EMPTIED_PLACE} == 1",
            {"cause": NOT_READ},
        ),
        Recording(
            SEEN_CONDITION,
            f"An exporter's metrics are older than {STALE_SECONDS} s. The summary of HsmctlStale repeats that limit.",
            f"time() - hsmctl_collection_time_seconds > {STALE_SECONDS}",
            {"cause": STALE},
        ),
        Recording(
            SEEN_CONDITION,
            f"The keys of a cluster with several HSMs were not listed within {sync_max_age:.0f} s (--sync-max-age),"
            " unless they are meant to be only counted, or the cluster is that of a restore test.",
            f"""\
max without (state) (hsmctl_cluster_hsms{{state="active"}}) > 1
unless time() - hsmctl_last_key_check_time_seconds < {sync_max_age:.0f}
unless hsmctl_count_only
unless on (cluster) hsmctl_problem_level{{topic="state",cause="restore-test"}}""",
            {"cause": UNCHECKED},
        ),
    )


KEEPING = (
    Recording(
        WAITING_CONDITION,
        "The seen conditions whose alert does not fire yet: they are new, or their alert is pending.",
        f"""\
{SEEN_CONDITION} unless {KEPT_CONDITION}
or {SEEN_CONDITION} and on {_SUBJECT}
  ALERTS{{{_OUR_ALERTS},alertstate="pending"}}""",
    ),
    Recording(
        REPLACED_CONDITION,
        "The conditions of the last evaluation that are now seen with other labels: after a renaming or a takeover of"
        " their target, or from another target if theirs was removed.",
        f"""\
({KEPT_CONDITION} unless {SEEN_CONDITION})
  and on (job, instance, context, region, cluster, topic, about, severity, cause) {SEEN_CONDITION}
or ({KEPT_CONDITION} unless {SEEN_CONDITION} unless on (job, instance) up)
  and on {_ANY_TARGET} {SEEN_CONDITION}""",
    ),
    Recording(
        HIDDEN_CONDITION,
        "The conditions of the last evaluation whose end could not be seen now.",
        f"""\
# Its place does not answer. But any answer shows whether "{NOT_READ}" and "{STALE}" have ended.
{KEPT_CONDITION}{{cause!~"{NOT_READ}|{STALE}"}} and on {PLACE} {UNSEEN_PLACE}
or {KEPT_CONDITION}{{cause="{NOT_READ}"}} and on {PLACE} {UNSEEN_PLACE}
  unless on {PLACE} (hsmctl_place_read or hsmctl_probe_success)
or {KEPT_CONDITION}{{cause="{STALE}"}} and on (job, instance) {UNSEEN_PLACE}
  unless on (job, instance) hsmctl_collection_time_seconds
# Its problem lies in a blind spot of the exporter.
or {KEPT_CONDITION} and on {_SUBJECT} {PROBLEM} < time()
# Another exporter has its cluster now, and gets {_FIRST_CHECK_SECONDS} s to list the keys for the first time.
or {KEPT_CONDITION}{{topic=~"keys|users"}} and on (region, cluster) (
    hsmctl_cluster_level unless hsmctl_last_key_check_time_seconds
    unless hsmctl_cluster_level offset {_FIRST_CHECK_SECONDS}s
  )
  unless ignoring (topic, about, severity, cause) hsmctl_cluster_level
# A scrape has arrived during this evaluation, so the rules above may have read different ones.
or {KEPT_CONDITION} and on (job, instance) (
  ({SCRAPE_TIME} or timestamp(hsmctl_place_read))
  unless {SCRAPE_TIME} == timestamp(hsmctl_place_read)
)""",
    ),
    Recording(
        KEPT_CONDITION,
        "What the alerts select. The value is 0 while a condition is confirmed, and else the Unix time since when it"
        " is hidden.",
        f"""\
{SEEN_CONDITION} * 0
# It is replaced, but the alert with the new labels does not fire yet.
or {REPLACED_CONDITION} * 0 and on {_ANY_TARGET} {WAITING_CONDITION}
# It is hidden and not replaced, for at most {_LONGEST_SECONDS} s.
or ({HIDDEN_CONDITION} > 0 or {HIDDEN_CONDITION} + time()) > time() - {_LONGEST_SECONDS}
  unless {REPLACED_CONDITION}
  # If its alert does not fire yet, for only {_GRACE_SECONDS} s. So one sighting completes only a shorter `for`.
  unless (
    {HIDDEN_CONDITION} > 0 <= time() - {_GRACE_SECONDS} unless on {_SUBJECT}
      ALERTS{{{_OUR_ALERTS},alertstate="firing"}}
  )""",
    ),
)
"""The rules that decide, once for all alerts, how long a condition outlasts its series."""

SUMMARIES = (
    Recording(
        SILENT_CLUSTER,
        "For each monitored cluster, 1 if there are no current metrics of it, and else 0.",
        f"""\
hsmctl_cluster_level * 0 + 1 and on (job, instance) {SEEN_CONDITION}{{cause="{STALE}"}}
or hsmctl_cluster_level * 0
or {SILENT_CLUSTER} * 0 + 1 and on {PLACE}
  ({_UNSEEN_NOW})""",
    ),
    Recording(
        CLUSTER_LEVEL,
        "hsmctl_cluster_level, but a cluster stays critical (2) while it is unseen. Any other is unknown (3) if it is"
        " silent, or if its keys are not checked.",
        f"""\
{SILENT_CLUSTER} * 0 + 2 and on {_CLUSTER}
  ({PROBLEM}{{level="critical"}} or {KEPT_CONDITION}{{severity="critical"}} > 0)
or ({SILENT_CLUSTER} == 1) * 3
or (hsmctl_cluster_level < 2) * 0 + 3 and on {_CLUSTER} {SEEN_CONDITION}{{cause="{UNCHECKED}"}}
or hsmctl_cluster_level""",
    ),
    Recording(
        HSM_LEVEL,
        "hsmctl_hsm_level, but the HSMs of a silent cluster are unknown (3).",
        f"""\
(hsmctl_hsm_level or {HSM_LEVEL}) * 0 + 3 and on {_CLUSTER} {SILENT_CLUSTER} == 1
or hsmctl_hsm_level""",
    ),
)
"""What the dashboard shows."""
