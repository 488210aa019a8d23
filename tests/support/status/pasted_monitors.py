"""Sets up the monitors of `prometheus.md` and `monitoring.md` from the text of these pages, below one folder."""

import json
import re
import shlex
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode, urlsplit

import yaml

from hsmctl.base.manual_pages import manual_text

PROMETHEUS = manual_text("prometheus").replace("\\\n", "")
MONITORING = manual_text("monitoring")
EXPORTERS = ("exporter", "unit", "container", "deployment", "many_clusters")
"""The methods of `MonitorHost` that set up an exporter."""


@dataclass(frozen=True)
class Monitor:
    """The arguments and the environment with which something starts hsmctl."""

    words: list[str]
    environ: Mapping[str, str]
    path: str = "/metrics"
    """Where the manual sends Prometheus."""

    def scrape(self, get: Callable[[str], str]) -> dict[str, str]:
        """Return the metrics by `instance`. `get` returns the exporter's answer for a path."""
        if self.path != "/targets":
            return {"exporter": get(self.path)}
        scrapes = {"exporter": get("/metrics")}
        for group in json.loads(get(self.path)):
            labels = group["labels"]
            query = {name.removeprefix("__param_"): labels[name] for name in labels if name.startswith("__param_")}
            scrapes[labels["instance"]] = get(f"{labels['__metrics_path__']}?{urlencode(query)}")
        return scrapes


def section(page: str, title: str) -> str:
    return page.split(f"\n## {title}\n")[1].split("\n## ")[0]


def pasted(text: str, verb: str) -> list[str]:
    """Return the arguments of the first command with this verb, up to the end of its line, quote or pipe."""
    return shlex.split(re.search(rf"hsmctl ((?:-c prod )?{verb}.*?)(?:\n|`| \|| 2>&1|\";)", text)[1])


def _scraped_path(title: str) -> str:
    """Return the list of targets if the section has that configuration, or links to it; else Prometheus's default."""
    if title != "Many clusters" and "(#many-clusters)" not in section(PROMETHEUS, title):
        return "/metrics"
    configuration = yaml.safe_load(re.search(r"(?s)```yaml\n(.*?)```", section(PROMETHEUS, "Many clusters"))[1])
    return urlsplit(configuration["scrape_configs"][0]["http_sd_configs"][0]["url"]).path


@dataclass
class MonitorHost:
    """A machine with the exporter's files. It does what the pages leave to the reader, systemd or Kubernetes."""

    root: Path
    run: Callable[[Monitor], str]
    """Runs a command that must succeed, and returns its output."""
    own_words: Mapping[str, str]
    """What the reader writes instead of the example's region, user and host."""
    own_files: Mapping[str, str]

    def __post_init__(self) -> None:
        self.folder = self.root / "etc/hsmctl"
        self.folder.mkdir(parents=True)
        self.shell = {"HSMCTL_CONFIG": str(self.folder / "config.toml"), "HSMCTL_STATE_HOME": str(self.root / "state")}
        for name, text in re.findall(r"(?s)cat >(\S+) <<'END'\n(.*?)END", PROMETHEUS):
            (self.folder / name).write_text(self._here(text))
        mode = int(re.search(r"mode (\d+)", section(PROMETHEUS, "The exporter's files"))[1], 8)
        for name, text in self.own_files.items():
            (self.folder / name).touch(mode)
            (self.folder / name).write_text(text)

    def exporter(self) -> Monitor:
        check_keys = re.search(r"Add `(.*?)` to check the keys too", PROMETHEUS)[1]
        return Monitor([*pasted(PROMETHEUS, "metrics serve"), *check_keys.split()], self.shell)

    def textfile(self) -> Monitor:
        """The timer's unit, which writes a file for the node exporter."""
        unit = self._type(["metrics", "unit"])
        Path(self._here(re.search(r"ReadWritePaths=(/.*)", unit)[1])).mkdir(parents=True)
        return self._service(unit)

    def unit(self) -> Monitor:
        return self._service(self._type(pasted(PROMETHEUS, "metrics unit")))

    def container(self) -> Monitor:
        image = self._image()
        _, *words = json.loads(image["ENTRYPOINT"]) + json.loads(image["CMD"])
        return Monitor(words, _variables(image["ENV"].split()), _scraped_path("As a service"))

    def deployment(self) -> Monitor:
        specs = self._specs(pasted(PROMETHEUS, "metrics deployment"))
        return self._pod(specs["Deployment"]["template"], specs["ServiceMonitor"]["endpoints"][0]["path"])

    def cronjob(self) -> Monitor:
        return self._pod(self._specs(["metrics", "cronjob"])["CronJob"]["jobTemplate"]["spec"]["template"], "")

    def many_clusters(self) -> Monitor:
        text = section(PROMETHEUS, "Many clusters")
        further_context = re.search(r"`(\[context\.\w+\])`", text)[1]
        settings = (self.folder / "config.toml").read_text().partition("[context.prod]")[2]
        self._edit("config.toml", r"\Z", further_context + settings.replace("/prod", "/further"))
        environ = _variables(re.findall(r"`(HSMCTL_\S+)`", self._here(text)))
        environ["HSMCTL_STATE_HOME"] = self.shell["HSMCTL_STATE_HOME"]
        return Monitor(pasted(text, "metrics serve"), environ, _scraped_path("Many clusters"))

    def cron(self) -> list[Monitor]:
        return [Monitor(pasted(MONITORING, "sync check"), self.shell), Monitor(["-c", "prod", "status"], self.shell)]

    def nagios(self) -> list[Monitor]:
        lines = re.findall(r"\$ hsmctl --lab (.* -o nagios)", MONITORING)
        return [Monitor(["-c", "prod", *line.split()], self.shell) for line in lines]

    def cloudwatch(self, cluster_id: str) -> tuple[Monitor, dict]:
        """Return the timer's service, and the template of the alarms."""
        text = section(MONITORING, "CloudWatch")
        self._edit("config.toml", r'name = "app1", host = "\S+"', 'name = "local"')
        self._edit("config.toml", r"state = .*", f'clusters = ["{cluster_id}"]')
        self._type(pasted(text, "metrics unit"))
        service = self._service((self.root / "etc/systemd/system/hsmctl-metrics.service").read_text())
        self._type(pasted(text, "metrics rules"))
        return service, json.loads((self.root / "alarms.json").read_text())

    def _here(self, text: str) -> str:
        text = re.sub(r"(?<![\w/])/(etc|run|var)/", rf"{self.root}/\1/", text)
        for example, own in self.own_words.items():
            text = text.replace(example, own)
        return text

    def _type(self, words: list[str]) -> str:
        line = re.sub(r"--out (?=\w)", f"--out {self.root}/", self._here(shlex.join(words)))
        return self.run(Monitor(shlex.split(line), self.shell))

    def _edit(self, name: str, pattern: str, replacement: str) -> None:
        text, count = re.subn(pattern, replacement, (self.folder / name).read_text())
        assert count == 1
        (self.folder / name).write_text(text)

    def _service(self, unit: str) -> Monitor:
        """Move root's files to the unit's credentials, which are all that its user can read of them."""
        unit = self._here(unit.replace("%S", "/var/lib"))
        credentials = self.root / "run/credentials/hsmctl-metrics.service"
        credentials.mkdir(parents=True)
        for name, path in re.findall(r"LoadCredential=(.*):(.*)", unit):
            Path(path).rename(credentials / name).chmod(0o400)
        named_folder = self._here(re.search(r"`(/run/credentials/\S+)`", PROMETHEUS)[1])
        self._edit("config.toml", '"password"', f'"{named_folder}password"')
        self._edit("ssh_config", r"\S+/ssh-key", f"{named_folder}ssh-key")
        _, *words = shlex.split(re.search("ExecStart=(.*)", unit)[1])
        return Monitor(words, _variables(re.findall("Environment=(.*)", unit)), _scraped_path("As a service"))

    def _image(self) -> dict[str, str]:
        self._type(pasted(PROMETHEUS, "metrics container"))
        return dict(re.findall(r"(?m)^([A-Z]+) (.*)", self._here((self.root / "Containerfile").read_text())))

    def _specs(self, words: list[str]) -> dict[str, dict]:
        documents = yaml.load_all(self._here(self._type(words)), yaml.CSafeLoader)
        return {document["kind"]: document.get("spec") for document in documents}

    def _pod(self, template: dict, path: str) -> Monitor:
        """Leave only the files of the Secret; `test_kubernetes.py` runs the script that copies them."""
        (container,) = template["spec"]["containers"]
        environ = _variables(self._image()["ENV"].split())
        environ |= {variable["name"]: variable.get("value", "default") for variable in container["env"]}
        laptop = self.folder.rename(self.root / "laptop")
        self.folder.mkdir()
        for name in re.findall(r"--from-file (\S+)", PROMETHEUS):
            shutil.copy(laptop / name, self.folder)
        return Monitor(container["args"], environ, path)


def _variables(assignments: list[str]) -> dict[str, str]:
    return dict(assignment.split("=", 1) for assignment in assignments)
