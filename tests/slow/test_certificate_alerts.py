"""Prometheus names a client certificate and a stored one that expire, until they are renewed as the manual says.

It scrapes a running exporter and evaluates the shipped rules, without their wait of an hour. promtool then shows
that the unchanged rules fire for the same series.
"""

import json
import re
import subprocess
import sys
import time
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import quote
from urllib.request import urlopen

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from support.forked_runs import hsmctl, require, shell
from support.initialization import certificates
from support.judges import rule_mismatches
from support.lab.rehearsal import rehearsal

from hsmctl.base.manual_pages import manual_text

pytestmark = pytest.mark.slow

ALERT = "CloudHsmCertificateExpiry"
CONFIGURATION = """global: {{scrape_interval: 1s, evaluation_interval: 1s}}
rule_files: [at-once.yml]
scrape_configs: [{{job_name: hsmctl, static_configs: [{{targets: ['{exporter}']}}]}}]
"""


def wait_for(read, seconds=180):
    deadline = time.monotonic() + seconds
    while not (value := read()):
        assert time.monotonic() < deadline
        time.sleep(0.5)
    return value


@contextmanager
def server(name, *words):
    """Run a program that listens on a port of its choice, and yield the address that it has logged."""
    log = Path(f"{name}.log")
    with log.open("w") as stream, subprocess.Popen(words, stdout=stream, stderr=stream) as process:
        try:
            yield wait_for(lambda: re.search(r"127\.0\.0\.1:[1-9]\d+", log.read_text()))[0]
        finally:
            process.terminate()


def ask(prometheus, path):
    with urlopen(f"http://{prometheus}/api/v1/{path}") as answer:
        return json.load(answer)["data"]


def firing(prometheus):
    """The descriptions of the firing alerts about certificates, by what they are about."""
    if not shell(f"promtool query instant http://{prometheus} up", (0, 1)).stdout.strip():
        return {"starting": ""}
    alerts = [alert for alert in ask(prometheus, "alerts")["alerts"] if alert["labels"]["alertname"] == ALERT]
    return {
        alert["labels"]["about"]: alert["annotations"]["description"] for alert in alerts if alert["state"] == "firing"
    }


def follow(page, heading):
    """Run the commands of a section of the manual; the client host shares this machine's files."""
    section = manual_text(page).split(f"## {heading}\n")[1].split("\n## ")[0]
    for printed in re.findall(r"(?m)^\$ (.*)", section):
        line = printed.replace("/etc/hsm/", f"{Path.cwd()}/")
        if line.startswith("hsmctl "):
            hsmctl(line.removeprefix("hsmctl "))
        elif line.startswith("openssl "):
            shell(line)


def age_the_stored_certificate():
    """Replace it by the same one in the last third of its life, before which it raises no alert."""
    issued = x509.load_pem_x509_certificate(Path("issued.crt").read_bytes())
    now = datetime.now(UTC)
    aged = certificates.certificate(issued.subject, issued.public_key(), issued.issuer, now, ca=False, days=(-88, 2))
    names = issued.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    ca_key = load_pem_private_key(Path("test-ca.key").read_bytes(), None)
    Path("aged.crt").write_text(certificates.pem(aged.add_extension(names, critical=False).sign(ca_key, SHA256())))
    hsmctl("key cert import aged.crt --key www-2027 --replace")


def give_app1_a_certificate_for_three_days():
    new_certificate = "openssl req -x509 -newkey rsa:2048 -nodes"
    shell(f"{new_certificate} -keyout clients-ca.key -out clients-ca.pem -subj /CN=clients -days 3650")
    signed = "-CA clients-ca.pem -CAkey clients-ca.key -addext basicConstraints=CA:FALSE"
    shell(f"{new_certificate} -keyout app1.key -out app1.crt -subj /CN=app1 -days 3 {signed}")
    hsmctl("mtls register clients-ca.pem")
    hsmctl(f"client configure app1 --client-cert {Path.cwd()}/app1.crt --client-key {Path.cwd()}/app1.key")


def check_unchanged_rules(prometheus):
    levels = ask(prometheus, f"query?query={quote('hsmctl_finding_level')}")["result"]
    series = []
    for level in levels:
        labels = ",".join(f"{name}={json.dumps(value)}" for name, value in level["metric"].items())
        series.append({"series": f"{{{labels}}}", "values": f"{level['value'][1]}x70"})
    expected = [{"labels": f'{{about="{about}"}}', "value": 1} for about in ("client app1", "stored www-2027")]
    alerts = f'count by (about) (ALERTS{{alertname="{ALERT}",alertstate="firing"}})'
    test = {"input_series": series, "promql_expr_test": [{"expr": alerts, "eval_time": "65m", "exp_samples": expected}]}
    Path("test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [{"interval": "1m", **test}]}))
    assert rule_mismatches(Path("test.yml")) == ""


def test_an_alert_names_each_certificate_and_clears_after_its_renewal():
    require("prometheus", "prometheus")
    with rehearsal():
        follow("key-tasks", "A TLS key with a CSR")
        age_the_stored_certificate()
        give_app1_a_certificate_for_three_days()
        hsmctl("metrics rules --out rules.yml")
        Path("at-once.yml").write_text(re.sub(r"for: \w+", "for: 0s", Path("rules.yml").read_text()))
        serve = (sys.executable, "-m", "hsmctl", "metrics", "serve", "--listen", "127.0.0.1:0", "--every", "5s")
        with server("exporter", *serve) as exporter:
            Path("prometheus.yml").write_text(CONFIGURATION.format(exporter=exporter))
            with server(
                "prometheus",
                "prometheus",
                "--config.file=prometheus.yml",
                "--storage.tsdb.path=samples",
                "--web.listen-address=127.0.0.1:0",
            ) as prometheus:
                wait_for(lambda: firing(prometheus).keys() == {"client app1", "stored www-2027"})
                for about, description in firing(prometheus).items():
                    assert about.split()[-1] in description
                check_unchanged_rules(prometheus)

                follow("hardening", "Renew a client certificate")
                wait_for(lambda: firing(prometheus).keys() == {"stored www-2027"})
                follow("key-tasks", "Renewing a certificate")
                wait_for(lambda: not firing(prometheus))
