"""What `status`, Nagios, metrics and the UI's list show on a machine."""

import re
from typing import NamedTuple

from support.model.true_cluster import ITEM_NAME, is_key

_LEVELS = {"critical": 2, "unknown": 3, "warning": 1, "pending": 0, "ok": 0}
"""Nagios's exit codes and the values of metrics, worst first."""
_LEVEL_METRIC = re.compile(r"^hsmctl_(?:finding|cluster)_level\{(.*)\} (\d)", re.MULTILINE)


class Shown(NamedTuple):
    """A line of `status` that is not OK."""

    cluster_id: str
    topic: str
    about: str
    severity: str
    says: str

    @property
    def is_alarm(self):
        return self.severity != "pending"

    @property
    def is_about_sync(self):
        return self.topic in ("keys", "users")

    @property
    def names(self):
        """The items that it accuses. A sentence also names users for other reasons, such as owning a key."""
        if self.topic == "users":
            return set(ITEM_NAME.findall(self.about))
        if self.topic == "keys":
            return set(filter(is_key, ITEM_NAME.findall(f"{self.about} {self.says}")))
        return set()


def shown_in(status):
    """The lines in the JSON of `status`."""
    assert status.out, f"status gives no answer: {status.err}"
    lines = [
        Shown(cluster["cluster_id"], finding["topic"], finding["about"] or "", finding["severity"], finding["says"])
        for cluster in status.document["data"]["clusters"]
        for finding in cluster["findings"]
        if finding["severity"] != "ok"
    ]
    assert status.code or not any(line.is_alarm for line in lines), f"status exits with 0 despite a problem: {lines}"
    return lines


def read_status(machine, cluster):
    return shown_in(machine.run(f"status {cluster.cluster_id} -o json"))


def read_all_monitors(machine):
    """The lines of `status` about all clusters, after the other monitors have agreed with it."""
    status = machine.run("status -o json")
    lines = shown_in(status)
    data = status.document["data"]

    nagios = machine.run("status -o nagios")
    assert nagios.code == _LEVELS[data["severity"]], f"Nagios and status disagree: {nagios.out} {lines}"
    assert data["says"] in nagios.out, f"Nagios and status disagree: {nagios.out} {data['says']}"

    levels = {(cluster["cluster_id"], None, None): _LEVELS[cluster["severity"]] for cluster in data["clusters"]}
    for line in sorted(lines, key=lambda line: list(_LEVELS).index(line.severity)):
        levels.setdefault((line.cluster_id, line.topic, line.about), _LEVELS[line.severity])
    difference = {(subject, level) for subject, level in levels.items() if level} ^ set(_raised_metrics(machine))
    assert not difference, f"metrics and status disagree: {difference}"

    in_ui = {
        Shown(problem.identity.cluster, str(problem.topic), problem.about, _severity_in_status(problem), problem.says)
        for problem in machine.ui_problems()
    }
    # JSON has a line for each metric that a new HSM lacks; people read their common sentence once.
    pending = {(line.cluster_id, line.says) for line in in_ui if line.severity == "pending"}
    # The UI's list has causes only; their parts are in its details.
    findings = [(cluster["cluster_id"], finding) for cluster in data["clusters"] for finding in cluster["findings"]]
    parts = {(cluster_id, finding["says"]) for cluster_id, finding in findings if finding["part_of"] is not None}
    in_status = {line for line in lines if line in in_ui or (line.cluster_id, line.says) not in pending | parts}
    in_ui = set(map(_without_words_of_change, in_ui))
    in_status = set(map(_without_words_of_change, in_status))
    assert in_ui == in_status, f"the UI and status disagree: UI {in_ui - in_status}, status {in_status - in_ui}"
    return lines


def _without_words_of_change(line):
    """The UI calls an open operation stopped or failed, and scripts still read "interrupted". Both name its id."""
    is_open_operation = line.topic == "operation" and line.about and line.about in line.says
    return line._replace(says="") if is_open_operation else line


def _severity_in_status(problem):
    """The UI shows a repair that lacks only its last check as in progress; for a monitor it is unknown."""
    return "unknown" if problem.brief == "last check is due" else str(problem.severity)


def _raised_metrics(machine):
    """The worst level of each cluster and subject, if it is not OK."""
    path = machine.folder / "hsmctl.prom"
    path.unlink(missing_ok=True)
    machine.run(f"metrics write {path}")
    series = [(text, int(level)) for text, level in _LEVEL_METRIC.findall(path.read_text())]
    levels = {}
    for text, level in sorted(series, key=lambda pair: list(_LEVELS.values()).index(pair[1])):
        labels = dict(re.findall(r'(\w+)="([^"]*)"', text))
        if labels["cluster"] and level:
            levels.setdefault((labels["cluster"], labels.get("topic"), labels.get("about")), level)
    return levels.items()
