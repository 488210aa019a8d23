"""The exporter's manifest for Kubernetes fits together, and stands beside the CronJob's."""

import re
import subprocess

import pytest
import yaml
from support.command_run import hsmctl
from support.lab.live_lab import until
from support.world import World

from hsmctl.base.errors import ExitCode
from hsmctl.base.manual_pages import manual_text
from hsmctl.base.settings import Flags
from hsmctl.base.settings.loader import load, read
from hsmctl.status.commands.exporter_home import POD_NAMESPACE


def resources(verb, *options):
    documents = yaml.safe_load_all(hsmctl(World(), "-c", "prod", "metrics", verb, *options).out)
    return {document["kind"]: document for document in documents}


@pytest.fixture(scope="module")
def exporter():
    return resources("deployment", "--prometheus-operator")


@pytest.fixture(scope="module")
def pods(exporter):
    job = resources("cronjob")["CronJob"]["spec"]["jobTemplate"]
    return {"exporter": exporter["Deployment"]["spec"]["template"], "job": job["spec"]["template"]}


def selects(selector, resource):
    return selector.items() <= resource["metadata"]["labels"].items()


def test_the_resources_of_the_prometheus_operator_are_printed_on_request(exporter):
    plain = resources("deployment")
    assert [*plain] == ["ServiceAccount", "PersistentVolumeClaim", "Deployment", "Service"]
    assert [*exporter] == [*plain, "ServiceMonitor", "PrometheusRule"]
    assert exporter["PrometheusRule"]["spec"] == yaml.safe_load(hsmctl(World(), "metrics", "rules").out)


def test_the_labels_of_a_target_do_not_displace_those_of_the_exporter(exporter):
    (endpoint,) = exporter["ServiceMonitor"]["spec"]["endpoints"]
    assert endpoint["honorLabels"] is True


def test_every_alert_links_to_the_given_runbook():
    printed = resources("deployment", "--prometheus-operator", "--runbook", "https://wiki/hsm")
    alerts = [rule for rule in printed["PrometheusRule"]["spec"]["groups"][0]["rules"] if "alert" in rule]
    assert all(rule["annotations"]["runbook_url"] == f"https://wiki/hsm#{rule['alert'].lower()}" for rule in alerts)


@pytest.mark.parametrize("options", ["--runbook https://wiki/hsm", "--prometheus-operator --runbook wiki"])
def test_a_runbook_that_would_not_be_used_is_refused(options):
    assert hsmctl(World(), "metrics", "deployment", *options.split()).code == ExitCode.USAGE


def test_a_pod_knows_its_namespace(pods):
    (container,) = pods["exporter"]["spec"]["containers"]
    assert POD_NAMESPACE in [variable["name"] for variable in container["env"]]


def test_one_pod_is_recreated(exporter):
    assert exporter["Deployment"]["spec"]["replicas"] == 1
    assert exporter["Deployment"]["spec"]["strategy"] == {"type": "Recreate"}


def test_the_selectors_find_only_the_exporter(exporter, pods):
    for selector in (
        exporter["Deployment"]["spec"]["selector"]["matchLabels"],
        exporter["Service"]["spec"]["selector"],
    ):
        assert selects(selector, pods["exporter"])
        assert not selects(selector, pods["job"])
    assert selects(exporter["ServiceMonitor"]["spec"]["selector"]["matchLabels"], exporter["Service"])


def test_each_has_a_volume_of_its_own(exporter):
    assert exporter["PersistentVolumeClaim"]["metadata"]["name"].startswith("hsmctl-exporter-prod-")
    assert resources("cronjob")["PersistentVolumeClaim"]["metadata"]["name"].startswith("hsmctl-sync-check-prod-")


@pytest.mark.parametrize("name", ["exporter", "job"])
def test_a_pod_has_requests_and_a_read_only_root(pods, name):
    (container,) = pods[name]["spec"]["containers"]
    assert [*container["resources"]] == ["requests"]
    assert container["securityContext"]["readOnlyRootFilesystem"]
    assert {"name": "tmp", "mountPath": "/tmp"} in container["volumeMounts"]


def test_the_exporter_is_not_the_process_that_must_reap_orphans(pods):
    assert pods["exporter"]["spec"]["shareProcessNamespace"] is True


def test_the_exporter_accepts_its_arguments_and_reads_every_cluster(pods):
    (container,) = pods["exporter"]["spec"]["containers"]
    assert container["args"][:2] == ["--context", "prod"]
    assert "--probe-only" not in container["args"]
    ran = hsmctl(World(), *container["args"][2:], "--listen", "127.0.0.1:0", "--count", "1")
    assert ran.code == ExitCode.OK


@pytest.fixture(scope="module")
def secret(tmp_path_factory):
    """The folder with the files that the manual's commands put into the Secret."""
    folder = tmp_path_factory.mktemp("laptop")
    (folder / "secret").mkdir()
    (folder / "password").write_text("correct horse")
    (folder / "ssh-key").write_text("a private key")
    stand_ins = """
        hsmctl() { :; }
        ssh-keygen() { echo "$2 ssh-ed25519 AAAA"; }
        kubectl() { for word in "$@"; do [ ! -f "$word" ] || install -m 600 "$word" secret; done; }
    """
    blocks = re.findall(r"(?s)```sh\n(.*?)```", manual_text("prometheus"))
    subprocess.run(["bash", "-ec", "\n".join([stand_ins, *blocks])], cwd=folder, check=True)
    return folder / "secret"


def test_the_manual_gives_the_shared_state_to_an_exporter_that_names_no_context(secret):
    assert load(Flags(), {"HSMCTL_CONFIG": str(secret / "config.toml")}).context.state


def test_the_manual_gives_the_exporter_the_files_that_its_settings_name(secret):
    context = read(secret / "config.toml")["prod"]
    assert context.password.file.is_file()
    (key_file,) = re.findall(r"IdentityFile /etc/hsmctl/(\S+)", context.ssh_config.read_text())
    assert (secret / key_file).is_file()


def test_the_manual_gives_the_exporter_the_key_of_its_host(secret):
    (client,) = read(secret / "config.toml")["prod"].clients
    assert (secret / "known_hosts").read_text().split()[0] == client.host.partition("@")[2]


@pytest.mark.extended
def test_the_pod_gets_a_private_copy_of_a_changed_secret(pods, tmp_path):
    (container,) = pods["exporter"]["spec"]["containers"]
    for folder in ("run/hsmctl", "etc/hsmctl", "opt/hsmctl/bin"):
        (tmp_path / folder).mkdir(parents=True)
    secret = tmp_path / "run/hsmctl/password"
    secret.write_text("old")
    (tmp_path / "opt/hsmctl/bin/hsmctl").write_text("#!/bin/sh\nexec cat\n")
    (tmp_path / "opt/hsmctl/bin/hsmctl").chmod(0o700)
    shell, option, script, name = container["command"]
    for root in ("/run/", "/etc/", "/opt/"):
        script = script.replace(root, f".{root}")
    copy = tmp_path / "etc/hsmctl/password"
    with subprocess.Popen([shell, option, script, name], cwd=tmp_path, stdin=subprocess.PIPE):
        until(lambda: copy.exists() and copy.read_text() == "old")
        secret.write_text("new")
        until(lambda: copy.read_text() == "new")
    assert copy.stat().st_mode & 0o777 == 0o600
