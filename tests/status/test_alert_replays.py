"""Real scrapes, replayed in promtool: an alert ends only if its cure was seen, and the dashboard agrees."""

import json
import re
import shlex
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD
from support.shown_output import first_mismatch, replace_words
from support.status.alert_situations import (
    AWS_FAILS,
    CLOUDWATCH_FAILS,
    SITUATIONS,
    check_keys,
    delete_cluster,
    scrape,
    scrape_after_restart,
    world_with,
)
from support.status.replay import DEAD, REMOVED, in_fresh_prometheus, replay, scrape_before_rule, target
from support.world import CLUSTER, HSMS, NOW, REGION, World
from support.world_faults import FAULTS

from hsmctl.base.errors import ExitCode
from hsmctl.base.secret import Source, SourceKind
from hsmctl.status.rules.alerts import FINDING_ALERTS
from hsmctl.status.rules.rules_file import rules_file

pytestmark = pytest.mark.extended

FIRING = 'ALERTS{alertstate="firing"}'
FAILED_HSM = "CloudHsmHsmFailed"
START = 245
"""The minute by which every alert fires."""
UNSEEN = 30
"""The minutes after it in which no cure is seen."""
KEPT_ALERTS = (*SITUATIONS, "HsmctlNotRead", "HsmctlStale")
UNBROKEN = f"count_over_time({FIRING}[{60 * UNSEEN + 30}s])"


def exporter(scrapes, name="mon1:9555", step=1):
    return target(scrapes, step, job="hsmctl", instance=name)


def names_of(samples, **labels):
    return {sample.labels["alertname"] for sample in samples if labels.items() <= sample.labels.items()}


@pytest.fixture(scope="module")
def outages(tmp_path_factory):
    """Each alert has an exporter of its name, with failed reads, a restart and a death before the cure."""
    restarted = scrape_after_restart()
    cured = scrape(check_keys)
    failed = scrape(AWS_FAILS)
    stale = re.sub(r"(?m)^(hsmctl_collection_time_seconds) .*", rf"\1 {NOW.timestamp() - 1000}", cured)
    phases = {"HsmctlNotRead": (10, failed, failed, failed), "HsmctlStale": (10, stale, stale, restarted)}
    for name, situation in SITUATIONS.items():
        hidden = scrape(*situation.causes, situation.hides)
        phases[name] = situation.minutes, scrape(*situation.causes), hidden, failed
    series = {}
    for name, (minutes, seen, hidden, unread) in phases.items():
        beginning = [REMOVED] * (START - minutes - 1) + [seen] * (minutes + 2)
        middle = [*[hidden] * 6, seen, *[unread] * 6, *[restarted] * 6, *[DEAD] * 9, restarted, seen]
        series |= exporter([*beginning, *middle, *[cured] * 3], name)
    queries = (UNBROKEN, START + UNSEEN), (FIRING, START + UNSEEN + 1)
    alerts = [(name, minute) for name in KEPT_ALERTS for minute in (START, START + UNSEEN - 2)]
    return replay(tmp_path_factory.mktemp("outages"), series, queries, alerts)


def page_of(outages, name, minute):
    return next(page for page in outages.pages[name, minute] if page["instance"] == name)


def test_every_alert_about_a_finding_has_a_situation():
    assert {alert.name for alert in FINDING_ALERTS} <= SITUATIONS.keys()


@pytest.mark.parametrize("name", KEPT_ALERTS)
def test_an_alert_fires_without_a_break_while_its_facts_are_unseen(outages, name):
    unbroken = [sample for sample in outages.samples[UNBROKEN, START + UNSEEN] if sample.value == UNSEEN + 1]
    assert name in names_of(unbroken, instance=name)


@pytest.mark.parametrize("name", KEPT_ALERTS)
def test_an_alert_ends_with_its_cure(outages, name):
    assert names_of(outages.samples[FIRING, START + UNSEEN + 1], instance=name) == set()


@pytest.mark.parametrize("name", SITUATIONS)
@pytest.mark.parametrize("minute", [START, START + UNSEEN - 2], ids=["seen", "exporter dead"])
def test_a_page_names_the_cluster_the_fault_and_a_command(outages, name, minute):
    page = page_of(outages, name, minute)
    what, _, command = page["description"].partition(" Next: ")
    assert page["summary"].startswith("lab: ")
    assert what.startswith(f"lab, {CLUSTER} in ")
    assert SITUATIONS[name].names in what
    assert re.search(r"hsmctl .* --context prod --region [\w-]+", command)


def test_a_page_says_when_its_facts_are_unseen(outages):
    assert "Last confirmed" not in page_of(outages, FAILED_HSM, START)["description"]
    assert (
        "Last confirmed around 1970-01-01 04:13:00" in page_of(outages, FAILED_HSM, START + UNSEEN - 2)["description"]
    )


def test_an_alert_has_the_labels_of_earlier_releases(outages):
    place = {"alertname", "severity", "job", "instance", "environment", "context", "region", "cluster", "name"}
    labels = page_of(outages, "CloudHsmKeyMissing", START + UNSEEN - 2).keys() - {
        "summary",
        "description",
        "runbook_url",
    }
    assert labels == {*place, "topic", "about"}


@pytest.mark.parametrize(
    "name", ["CloudHsmHsmFailed", "CloudHsmKeyMissing", "CloudHsmKeyCountGap", "CloudHsmClientBlocked"]
)
def test_the_command_of_a_page_is_accepted(outages, name):
    command = page_of(outages, name, START)["description"].partition(" Next: ")[2]
    world = world_with(*SITUATIONS[name].causes)
    _, *words = shlex.split(command[command.index("hsmctl ") :].replace(" --context prod", "").partition("\n")[0])
    if words[:2] == ["hsm", "replace"]:
        words.append("--dry-run")
    assert hsmctl(world, *words, context=world.context).code != ExitCode.USAGE


def remove_failed_hsm(world):
    cluster = world.plane.held[CLUSTER]
    world.plane.held[CLUSTER] = replace(cluster, hsms=tuple(hsm for hsm in cluster.hsms if hsm.hsm_id != HSMS[1]))


def scrape_of_deleted_named_cluster(*changes):
    world = world_with(delete_cluster, *changes)
    return hsmctl(world, "metrics", "write", "-", context=replace(world.context, clusters=(CLUSTER,))).out


def scrape_of_named_cluster_without_a_trace():
    """AWS has neither the cluster nor a backup of it, and the exporter has no memory of it, as for a mistyped id."""

    def forget_backups(world):
        world.plane.backups = lambda *_: ()

    return scrape_of_deleted_named_cluster(forget_backups)


def panel_queries():
    panels = json.loads(hsmctl(World(), "metrics", "dashboard").out)["panels"]
    return {
        (panel["title"], query["refId"]): re.sub(r"\$(context|region|cluster)", ".*", query["expr"])
        for panel in panels
        for query in panel["targets"]
    }


ENDINGS = {
    "deleted": lambda: [scrape(delete_cluster)] * 9,
    "target removed": lambda: [REMOVED] * 9,
    "target of a dead exporter removed": lambda: [DEAD] * 3 + [REMOVED] * 6,
    "region no longer collected": lambda: (
        [scrape().replace("eu-central-1", "eu-west-1").replace(CLUSTER, "cluster-b")] * 9
    ),
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_a_cluster_that_is_gone_leaves_the_alerts_and_the_dashboard_within_five_minutes(tmp_path, ending):
    scrapes = [scrape(FAULTS["node-down"])] * 3 + ENDINGS[ending]()
    minute = 3 + scrapes.count(DEAD) + 4
    queries = [FIRING, *panel_queries().values()]
    results = replay(tmp_path, exporter(scrapes), [(FIRING, 2), *((query, minute) for query in queries)])
    assert FAILED_HSM in names_of(results.samples[FIRING, 2])
    shown = [sample for query in queries for sample in results.samples[query, minute]]
    assert [sample for sample in shown if sample.labels.get("cluster") == CLUSTER] == []
    assert not any(sample.value for sample in results.samples[panel_queries()["Clusters critical", "A"], minute])


def test_a_cure_ends_an_alert_although_something_else_is_unseen(tmp_path):
    node_down = FAULTS["node-down"]
    series = exporter([scrape(node_down)] * 3 + [scrape(node_down, remove_failed_hsm, CLOUDWATCH_FAILS)], "removed")
    series |= exporter(
        [scrape(FAULTS["key-missing"], check_keys)] * 3 + [scrape(check_keys, CLOUDWATCH_FAILS)], "copied"
    )
    results = replay(tmp_path, series, [(FIRING, 2), (FIRING, 3)])
    assert names_of(results.samples[FIRING, 2]) == {FAILED_HSM, "CloudHsmKeyMissing"}
    assert results.samples[FIRING, 3] == []


def test_an_alert_is_kept_for_a_day(tmp_path):
    scrapes = [scrape(FAULTS["node-down"])] * 2 + [DEAD] * 362
    results = replay(tmp_path, exporter(scrapes, step=4), [(FIRING, 24 * 60 + 4), (FIRING, 24 * 60 + 8)], step=4)
    assert FAILED_HSM in names_of(results.samples[FIRING, 24 * 60 + 4])
    assert FAILED_HSM not in names_of(results.samples[FIRING, 24 * 60 + 8])


def test_a_short_outage_neither_restarts_the_wait_nor_fires_for_one_sighting(tmp_path):
    blocked = scrape(FAULTS["net-route"])
    failed = scrape(AWS_FAILS)
    series = exporter([blocked, failed, failed, *[blocked] * 3], "lasting") | exporter([blocked, *[failed] * 5], "once")
    results = replay(tmp_path, series, [(FIRING, 5)])
    assert [sample.labels["instance"] for sample in results.samples[FIRING, 5]] == ["lasting"]


def probe(scrapes, instance=f"prod/eu-central-1/{CLUSTER}"):
    return target(scrapes, job="hsmctl", instance=instance, exporter="mon1:9555")


def test_an_alert_is_kept_while_its_unread_region_replaces_its_target(tmp_path):
    unread = 'hsmctl_probe_success{context="prod",environment="aws",region="eu-central-1"} 0\n'
    series = probe([scrape(FAULTS["node-down"])] * 3 + [REMOVED] * 10) | probe(
        [REMOVED] * 3 + [unread] * 10, "prod/eu-central-1"
    )
    assert FAILED_HSM in names_of(replay(tmp_path, series, [(FIRING, 12)]).samples[FIRING, 12])


def deployment(available_pods):
    """What kube-state-metrics says about the exporter's Deployment in each minute."""
    return {
        'kube_deployment_spec_replicas{deployment="hsmctl-exporter"}': f"1+0x{len(available_pods) - 1}",
        'kube_deployment_status_replicas_available{deployment="hsmctl-exporter"}': " ".join(map(str, available_pods)),
    }


def test_a_deployment_without_a_pod_counts_as_a_dead_exporter_until_it_is_scraped(tmp_path):
    series = target(
        [scrape(FAULTS["node-down"])] * 3 + [REMOVED] * 13, job="hsmctl-exporter", instance="hsmctl-exporter"
    )
    series |= deployment([1] * 3 + [0] * 12 + [1])
    assert {FAILED_HSM, "HsmctlExporterDown"} <= names_of(replay(tmp_path, series, [(FIRING, 15)]).samples[FIRING, 15])


def test_a_running_pod_is_no_dead_exporter_under_another_job(tmp_path):
    series = exporter([scrape(check_keys)] * 12) | deployment([1] * 12)
    verdict = panel_queries()["Is all well?", "A"]
    results = replay(tmp_path, series, [(FIRING, 11), (verdict, 11)])
    assert results.samples[FIRING, 11] == []
    assert [sample.value for sample in results.samples[verdict, 11]] == [0]


@pytest.mark.parametrize("has_probes", [False, True])
def test_a_dead_exporter_pages_once_with_its_address_and_clusters(tmp_path, has_probes):
    scrapes = [scrape()] * 2 + [DEAD] * 12
    series = exporter(scrapes)
    if has_probes:
        series = probe(scrapes) | target([""] * 2 + [DEAD] * 12, job="hsmctl-exporters", instance="mon1:9555")
    (page,) = replay(tmp_path, series, alerts=[("HsmctlExporterDown", 13)]).pages["HsmctlExporterDown", 13]
    assert page["description"].startswith("No answer from mon1:9555. Clusters: lab. Next")


@pytest.mark.parametrize(
    ("later", "name"),
    [
        (lambda: DEAD, "HsmctlExporterDown"),
        (lambda: scrape(AWS_FAILS), "HsmctlNotRead"),
        (lambda: "", "HsmctlNoMetrics"),
    ],
)
def test_the_silence_of_the_only_exporter_raises_one_alert(tmp_path, later, name):
    results = replay(tmp_path, exporter([scrape(check_keys)] * 2 + [later()] * 12), [(FIRING, 13)])
    assert names_of(results.samples[FIRING, 13]) == {name}


def test_the_death_of_an_exporter_does_not_end_the_alert_that_it_has_no_cluster(tmp_path):
    results = replay(tmp_path, exporter([""] * 12 + [DEAD] * 2), [(FIRING, 13)])
    assert names_of(results.samples[FIRING, 13]) == {"HsmctlNoMetrics"}


def probe_of(*changes):
    """The answer to a probe of the cluster: that of a collection, and whether it has the cluster."""
    text = scrape(*changes)
    (labels,) = re.findall(r"(?m)^hsmctl_place_read(\S+)", text)
    return re.sub(r"(?m)^hsmctl_region_collected.*\n", "", text) + f"hsmctl_probe_success{labels} {CLUSTER in text:d}\n"


def test_a_named_cluster_without_a_trace_pages_as_unread(tmp_path):
    series = exporter([scrape(check_keys), *[scrape_of_named_cluster_without_a_trace()] * 24])
    results = replay(tmp_path, series, [(FIRING, 24)])
    assert names_of(results.samples[FIRING, 24]) == {"HsmctlNotRead"}


def test_a_deleted_cluster_is_not_unread_unlike_one_that_was_never_found(tmp_path):
    gone = probe_of(delete_cluster)
    seen = scrape(check_keys)
    failed = scrape(AWS_FAILS)
    series = exporter([seen, *[failed] * 12, *[gone] * 12], "deleted") | exporter([gone] * 25, "mistyped")
    series |= exporter([seen, gone, *[failed] * 23], "failing")
    not_read = panel_queries()["Not read", "A"]
    results = replay(tmp_path, series, [(FIRING, 12), (FIRING, 13), (FIRING, 24), (not_read, 24)])
    assert "HsmctlNotRead" in names_of(results.samples[FIRING, 12], instance="deleted")
    assert names_of(results.samples[FIRING, 13], instance="deleted") == set()
    assert {sample.labels["instance"] for sample in results.samples[FIRING, 24]} == {"mistyped", "failing"}
    assert [sample.value for sample in results.samples[not_read, 24]] == [2]


def test_a_deleted_cluster_pages_once_until_the_settings_no_longer_name_it(tmp_path):
    named = scrape_of_deleted_named_cluster()
    series = exporter([scrape(FAULTS["node-down"])] * 3 + [named] * 30 + [scrape(delete_cluster)] * 5)
    not_read = panel_queries()["Not read", "A"]
    critical = panel_queries()["Clusters critical", "A"]
    paging = range(8, 33)
    queries = [*((FIRING, minute) for minute in (*paging, 37)), (not_read, 32), (critical, 32)]
    alert = "CloudHsmClusterState", 32
    results = replay(tmp_path, series, queries, [alert])
    firing = {tuple(sample.labels["alertname"] for sample in results.samples[FIRING, minute]) for minute in paging}
    assert firing == {("CloudHsmClusterState",)}
    assert "--from-backup" in results.pages[alert][0]["description"].partition(" Next: ")[2]
    assert not any(sample.value for sample in results.samples[not_read, 32])
    assert [sample.value for sample in results.samples[critical, 32]] == [1]
    assert results.samples[FIRING, 37] == []


@pytest.fixture(scope="module")
def scrapes_every_two_minutes():
    """A failed HSM is unseen from minute 4, seen again from minute 8, and cured in minute 10."""
    seen = scrape(FAULTS["node-down"])
    series = {}
    for name, unseen in {"failed read": scrape(CLOUDWATCH_FAILS), "dead": DEAD}.items():
        series |= exporter([seen, seen, unseen, unseen, seen, scrape(), scrape()], name, step=2)
    return {name: values.replace(" ", " _ ") for name, values in series.items()}


@pytest.mark.parametrize("position", range(1, rules_file().count("- record:") + 1))
def test_a_scrape_between_two_rules_does_not_end_an_alert(tmp_path, scrapes_every_two_minutes, position):
    queries = [(FIRING, minute) for minute in (*range(2, 10), 12)]
    results = replay(tmp_path, scrapes_every_two_minutes, queries, edit_rules=partial(scrape_before_rule, position))
    for name in ("failed read", "dead"):
        silent = [query[1] for query in queries if FAILED_HSM not in names_of(results.samples[query], instance=name)]
        assert silent == [12]


def test_an_undisturbed_alert_begins_after_its_wait_and_ends_with_its_cure(tmp_path, scrapes_every_two_minutes):
    queries = [(FIRING, minute) for minute in range(13)]
    results = replay(tmp_path, scrapes_every_two_minutes, queries)
    firing = [query[1] for query in queries if FAILED_HSM in names_of(results.samples[query])]
    assert firing == [*range(1, 10)]


def test_a_fresh_prometheus_keeps_an_alert_whose_exporter_dies_at_once(tmp_path):
    series = exporter([scrape(FAULTS["node-down"])] * 2 + [DEAD] * 8)
    queries = [(FIRING, minute) for minute in range(1, 10)]
    results = replay(tmp_path, series, queries, edit_rules=in_fresh_prometheus)
    assert all(FAILED_HSM in names_of(results.samples[query]) for query in queries)


def test_an_alert_with_a_label_of_its_loader_is_kept(tmp_path):
    def relabel(rules):
        return rules.replace("    severity: critical\n", "    severity: page\n          team: keys\n")

    series = exporter([scrape(FAULTS["node-down"])] * 2 + [DEAD] * 8)
    results = replay(tmp_path, series, [(FIRING, 9)], edit_rules=relabel)
    assert names_of(results.samples[FIRING, 9], team="keys") == {FAILED_HSM}


HANDOVER = 20
"""The minute in which an alert's labels change."""
LAST_MINUTE = 45


def renamed(text):
    return text.replace('name="lab"', 'name="orders"')


def taken_over(before, after):
    """The exporter of a probe dies, and another one gets its target."""
    labels = {"job": "hsmctl", "instance": f"prod/eu-central-1/{CLUSTER}"}
    first = target([*before[:-2], DEAD, DEAD, *[REMOVED] * len(after)], exporter="mon1:9555", **labels)
    return first | target([REMOVED] * len(before) + after, exporter="mon2:9555", **labels)


def moved(before, after):
    """Prometheus gets the target of another exporter instead, which has to start first."""
    later = [*[REMOVED] * len(before), scrape_after_restart(), *after[1:]]
    return exporter([*before, *[REMOVED] * len(after)]) | exporter(later, "mon2:9555")


HANDOVERS = {
    "takeover": taken_over,
    "other target": moved,
    "renaming": lambda before, after: exporter([*before, *map(renamed, after)]),
}


def alerts_by_minute(tmp_path, series, name):
    query = f'ALERTS{{alertname="{name}",alertstate="firing"}}'
    results = replay(tmp_path, series, [(query, minute) for minute in range(HANDOVER - 1, LAST_MINUTE)])
    return [len(results.samples[query, minute]) for minute in range(HANDOVER - 1, LAST_MINUTE)]


@pytest.mark.parametrize("handover", HANDOVERS)
@pytest.mark.parametrize("name", [FAILED_HSM, "CloudHsmNotInSync", "CloudHsmUnknown", "HsmctlSyncCheckStopped"])
def test_an_alert_fires_until_its_successor_does(tmp_path, handover, name):
    seen = scrape(*SITUATIONS[name].causes)
    series = HANDOVERS[handover]([seen] * HANDOVER, [seen] * (LAST_MINUTE - HANDOVER))
    counts = alerts_by_minute(tmp_path, series, name)
    assert min(counts) == counts[0] > 0
    assert counts[-1] == counts[0]


@pytest.mark.parametrize("handover", HANDOVERS)
def test_a_cure_before_the_successor_fires_ends_the_old_alert(tmp_path, handover):
    seen = scrape(*SITUATIONS["CloudHsmNotInSync"].causes)
    series = HANDOVERS[handover]([seen] * HANDOVER, [seen] * 6 + [scrape(check_keys)] * 19)
    assert alerts_by_minute(tmp_path, series, "CloudHsmNotInSync") == [1] * 7 + [0] * 19


@pytest.mark.parametrize("handover", ["takeover", "other target"])
def test_a_missing_key_is_not_resolved_by_an_exporter_that_has_not_listed_the_keys(tmp_path, handover):
    seen = scrape(FAULTS["key-missing"], check_keys)
    series = HANDOVERS[handover]([seen] * HANDOVER, [scrape()] * 8 + [seen] * 17)
    assert min(alerts_by_minute(tmp_path, series, "CloudHsmKeyMissing")) == 1


@pytest.mark.parametrize("handover", ["takeover", "other target"])
def test_a_missing_key_outlasts_a_late_handover_from_a_dead_exporter(tmp_path, handover):
    seen = scrape(FAULTS["key-missing"], check_keys)
    series = HANDOVERS[handover]([seen] * 3 + [DEAD] * (HANDOVER - 3), [scrape()] * 8 + [seen] * 17)
    assert min(alerts_by_minute(tmp_path, series, "CloudHsmKeyMissing")) == 1


def test_an_exporter_that_never_lists_the_keys_keeps_the_old_alert_until_its_own_fires(tmp_path):
    series = taken_over([scrape(FAULTS["key-missing"], check_keys)] * HANDOVER, [scrape()] * 25)
    results = replay(tmp_path, series, [(FIRING, HANDOVER + 14), (FIRING, HANDOVER + 16)])
    assert names_of(results.samples[FIRING, HANDOVER + 14]) == {"CloudHsmKeyMissing"}
    assert names_of(results.samples[FIRING, HANDOVER + 16]) == {"HsmctlSyncCheckStopped"}


def test_a_cure_is_not_delayed_by_another_exporter_of_the_cluster(tmp_path):
    blocked = scrape(FAULTS["net-route"])
    series = exporter([blocked] * 7 + [scrape()]) | exporter([REMOVED] * 6 + [blocked] * 2, "mon2:9555")
    results = replay(tmp_path, series, [(FIRING, 6), (FIRING, 7)])
    assert names_of(results.samples[FIRING, 6]) == {"CloudHsmClientBlocked"}
    assert results.samples[FIRING, 7] == []


def test_a_label_cluster_of_the_target_does_not_make_a_deleted_cluster_unread(tmp_path):
    scrapes = [scrape(check_keys), *[probe_of(delete_cluster)] * 12]
    series = target(scrapes, job="hsmctl", instance="mon1:9555", cluster="eks-prod")
    assert "HsmctlNotRead" not in names_of(replay(tmp_path, series, [(FIRING, 12)]).samples[FIRING, 12])


def test_a_failed_job_pages_until_one_passes(tmp_path):
    job = 'namespace="mon",job_name="hsmctl-sync-check-29"'
    series = {
        'kube_cronjob_info{namespace="mon",cronjob="hsmctl-sync-check"}': "1+0x5",
        f"kube_job_status_start_time{{{job}}}": "60+0x5",
        f'kube_job_failed{{{job},condition="true"}}': "0 0 1+0x3",
        'kube_cronjob_status_last_successful_time{namespace="mon",cronjob="hsmctl-sync-check"}': "_ _ _ _ 200 200",
    }
    results = replay(tmp_path, series, [(FIRING, 3), (FIRING, 4)])
    assert names_of(results.samples[FIRING, 3]) == {"HsmctlCronJobFailed"}
    assert results.samples[FIRING, 4] == []


def test_each_key_has_an_alert_whose_label_stays_text(tmp_path):
    labels = ['a"} or vector(1) #', "{{ .Value }} `x` \\ %s", "schlüssel 'b' $(id)"]

    def lose_keys(world):
        (key,) = world.consoles.cluster.keys
        world.consoles.cluster.keys = tuple(
            replace(key, label=label, reference=f"0x{number}", coverage="inconsistent")
            for number, label in enumerate(labels)
        )
        world.estate.keys = {**dict.fromkeys(HSMS, (3.0,) * 20), HSMS[1]: (0.0,) * 20}

    alert = "CloudHsmKeyMissing", 1
    pages = replay(tmp_path, exporter([scrape(lose_keys, check_keys)] * 2), alerts=[alert]).pages[alert]
    assert sorted(page["about"] for page in pages) == sorted(labels)
    assert all(f"Key {page['about']} is missing" in page["description"] for page in pages)
    assert {page["summary"] for page in pages} == {"lab: A key is missing on an HSM"}


def test_the_readme_shows_a_page_as_it_is_sent(tmp_path):
    password_file = tmp_path / "password"
    password_file.touch(0o600)
    password_file.write_text(ADMIN_PASSWORD)
    world = world_with(FAULTS["key-missing"])
    context = replace(world.context, password=Source(SourceKind.FILE, (str(password_file),)))
    hsmctl(world, "sync", "check", context=context)
    metrics = hsmctl(world, "metrics", "write", "-", context=context).out
    alert = "CloudHsmKeyMissing", 1
    (page,) = replay(tmp_path, exporter([metrics] * 2), alerts=[alert]).pages[alert]

    readme = (Path(__file__).parents[2] / "README.md").read_text()
    quoted = " ".join(re.findall(r"(?m)^> (.*)", readme))
    shown = replace_words(quoted, {"**": "", "us-east-1": REGION, "backup-wrap-003": page["about"]})
    assert first_mismatch(shown, f"{page['summary']} {page['description']}") is None, page


def test_other_words_do_not_restart_an_alert(tmp_path):
    before = scrape(FAULTS["node-down"])
    scrapes = [before] * 2 + [before.replace("is unhealthy", "is still unhealthy")]
    (page,) = replay(tmp_path, exporter(scrapes), alerts=[(FAILED_HSM, 2)]).pages[FAILED_HSM, 2]
    assert "is still unhealthy" in page["description"]


@pytest.fixture(scope="module")
def board(tmp_path_factory):
    """What each panel shows in each state of one exporter."""
    healthy = scrape(check_keys)
    states = {
        "nothing": REMOVED,
        "never checked": scrape(),
        "healthy": healthy,
        "dead": DEAD,
        "throttled": scrape(AWS_FAILS),
        "restarted": scrape_after_restart(),
        "critical": scrape(check_keys, FAULTS["node-down"]),
        "critical, not seen": scrape(check_keys, CLOUDWATCH_FAILS),
        "critical, dead": DEAD,
        "cured": healthy,
        "stale": re.sub(r"(?m)^(hsmctl_collection_time_seconds) .*", rf"\1 {NOW.timestamp() - 1000}", healthy),
    }
    queries = panel_queries()
    asked = [(query, minute) for query in queries.values() for minute in range(len(states))]
    results = replay(tmp_path_factory.mktemp("board"), exporter([*states.values()]), asked)
    return {
        state: {panel: results.samples[query, minute] for panel, query in queries.items()}
        for minute, state in enumerate(states)
    }


@pytest.mark.parametrize(
    ("state", "verdict", "numbers"),
    [
        ("nothing", 2, set()),
        ("never checked", 2, {"Clusters unknown"}),
        ("healthy", 0, {"Clusters ok"}),
        ("dead", 2, {"Clusters unknown", "Clusters not reporting", "Exporters down"}),
        ("throttled", 2, {"Clusters unknown", "Clusters not reporting", "Not read"}),
        ("restarted", 2, {"Clusters unknown", "Clusters not reporting"}),
        ("critical", 3, {"Clusters critical"}),
        ("critical, not seen", 3, {"Clusters critical"}),
        ("critical, dead", 3, {"Clusters critical", "Clusters not reporting", "Exporters down"}),
        ("cured", 0, {"Clusters ok"}),
        ("stale", 2, {"Clusters unknown", "Clusters not reporting", "Oldest data"}),
    ],
)
def test_the_top_row_says_whether_all_is_well(board, state, verdict, numbers):
    first, *others = (samples for samples in [*board[state].values()][:9])
    titles = [title for title, _ in board[state]][1:9]
    assert [sample.value for sample in first] == [verdict]
    assert {title for title, samples in zip(titles, others, strict=True) if samples and samples[0].value} == numbers


@pytest.mark.parametrize(
    ("state", "words"),
    [
        ("nothing", "No metrics of a cluster"),
        ("healthy", "No problems"),
        ("dead", "The exporter mon1:9555 does not answer"),
        ("throttled", "AWS cannot be read"),
        ("critical", f"{HSMS[1]} is unhealthy"),
        ("critical, dead", f"Not seen now: {HSMS[1]} is unhealthy"),
    ],
)
def test_the_problems_are_in_words(board, state, words):
    rows = [sample.labels["what"] for sample in board[state]["Problems", "A"]]
    assert any(row.startswith(words) for row in rows)
    assert ("No problems" in rows) == (state == "healthy")


def test_a_cluster_whose_keys_are_not_checked_is_unknown_unless_it_is_critical(tmp_path):
    checked = scrape(check_keys).replace(CLUSTER, "cluster-b")
    critical = scrape(FAULTS["node-down"]).replace(CLUSTER, "cluster-c")
    of_older_exporter = re.sub(r"(?m)^hsmctl_problem_info.*\n", "", critical)
    series = exporter([scrape()] * 17) | exporter([checked] * 17, "mon2") | exporter([of_older_exporter] * 17, "mon3")
    levels = panel_queries()["Clusters", "A"]
    problems = panel_queries()["Problems", "A"]
    results = replay(tmp_path, series, [(levels, 16), (problems, 16)])
    level_by_cluster = {sample.labels["cluster"]: sample.value for sample in results.samples[levels, 16]}
    assert level_by_cluster == {CLUSTER: 3, "cluster-b": 0, "cluster-c": 2}
    assert [sample.labels["what"] for sample in results.samples[problems, 16]] == [
        "No recent check has listed its keys; see the log"
    ]


@pytest.mark.parametrize(("state", "levels"), [("healthy", [0, 0, 0]), ("critical", [0, 2, 0]), ("dead", [3, 3, 3])])
def test_each_hsm_has_a_row(board, state, levels):
    assert {sample.labels["hsm"]: sample.value for sample in board[state]["HSMs", "A"]} == dict(
        zip(HSMS, levels, strict=True)
    )


def test_a_dead_hsm_lowers_the_graph_of_its_named_cluster(board):
    (sample,) = board["critical"]["Fewest healthy HSMs", "A"]
    assert sample.labels["title"] == "lab"
    assert sample.value == 2


def test_every_panel_has_data_of_a_healthy_cluster(board):
    assert [title for (title, _), samples in board["healthy"].items() if not samples] == ["Requests to AWS"]
