"""Jobs that start with an empty state folder, in an ordinary context."""

import os
import re
from tempfile import mkdtemp

import boto3
import pytest
from support.forked_runs import data, hsmctl, shell
from support.judges import verify_signature
from support.lab.rehearsal import rehearsal
from support.unavailable import Unavailable

pytestmark = [pytest.mark.extended, pytest.mark.xdist_group("fresh runners")]


@pytest.fixture(scope="module")
def lab():
    with rehearsal("--hsms 2 --azs 2 --seed-keys 0") as lab:
        yield lab


def new_runner(lab):
    os.environ["HSMCTL_STATE_HOME"] = mkdtemp(dir=lab.folder)


def test_a_user_id_without_a_name_or_home_checks_keys(lab):
    nameless = "unshare --user --map-user=1000680000 env -u USER -u LOGNAME -u HOME"
    if shell(f"{nameless} true", range(256)).returncode:
        raise Unavailable("user namespaces are not allowed")
    check = shell(f"{nameless} hsmctl sync check --require-keys", AWS_CONFIG_FILE=f"{lab.folder}/.aws/config")
    assert "No differences" in check.stdout


def test_a_stale_secret_is_blocked_until_it_has_a_new_version(lab, monkeypatch):
    secrets = boto3.Session().client("secretsmanager")
    secrets.create_secret(Name="ops", SecretString="Replaced-last-week-1")
    config = lab.folder / "runner.toml"
    config.write_text(re.sub("(?m)^password = .*", 'password = { secretsmanager = "ops" }', lab.config.read_text()))
    monkeypatch.setenv("HSMCTL_CONFIG", str(config))
    monkeypatch.setenv("HSMCTL_SHARED_STATE", "s3://hsmctl-lab/team")
    new_runner(lab)
    hsmctl("sync check --require-keys", (6,), "is now blocked for the team")
    new_runner(lab)
    hsmctl("key list", (4,), "refused in an earlier run")
    hsmctl("sync check --require-keys", (6,), "login reset")
    password = (lab.folder / lab.settings["password"]["file"]).read_text().strip()
    secrets.put_secret_value(SecretId="ops", SecretString=password)
    new_runner(lab)
    hsmctl("sync check --require-keys")


def test_a_release_job_brings_hsms_up_signs_and_parks_twice(lab):
    confirmation = data("cluster list", "[0].cluster_id")[-6:]
    park = f"cluster scale --to 0 --update-clients --allow-outage released --confirm {confirmation}"
    hsmctl("key generate ec --label release")
    hsmctl("key export release --out release.pem")
    hsmctl(park)
    for release in ("first", "second"):
        new_runner(lab)
        (lab.folder / release).write_text(release)
        hsmctl("cluster scale --to 2 --update-clients")
        hsmctl(f"key sign release {release} --der --out {release}.sig")
        hsmctl(park)
        assert data("hsm list") == []
        verify_signature(release, f"{release}.sig", "release.pem")
