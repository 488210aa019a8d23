"""Tests commands in a lab whose context keeps passwords, CA file and client hosts for each cluster."""

import shutil

import pytest
from support.forked_runs import data, hsmctl
from support.lab.original_and_copy import original_and_copy

pytestmark = pytest.mark.slow

PER_CLUSTER = """password = { file = "vault/{cluster}/ops_cu" }
passwords.ops_cu = { file = "vault/{cluster}/ops_cu" }
passwords.admin = { file = "vault/{cluster}/admin" }"""


def test_a_restored_copy_with_other_passwords_is_read_beside_its_original():
    with original_and_copy() as lab:
        hsmctl(f"cluster tag {lab.original} Name=../first")
        home = lab.context_file.parent
        for word in (lab.original, "copy"):
            (home / "vault" / word).mkdir(parents=True, mode=0o700)
            shutil.copy(home / "ca/customer-ca.pem", home / "vault" / word / "ca.pem")
            for user in ("admin", "ops_cu"):
                shutil.copy(lab.password_file(user), home / "vault" / word / user)
        text = lab.context_file.read_text().replace('password = { file = "secrets/ops_cu" }', PER_CLUSTER)
        text = text.replace("ca/customer-ca.pem", "vault/{cluster}/ca.pem")
        lab.context_file.write_text(f'{text}[context.lab.cluster.copy]\nclients = ["app2"]\n')

        for user in ("admin", "ops_cu"):
            hsmctl(f"user change-password {user} --cluster copy")
            before = lab.password_file(user).read_text()
            assert (home / "vault" / lab.original / user).read_text() == before
            assert (home / "vault/copy" / user).read_text().strip() != before.strip()

        for cluster, host in ((lab.original, "app1"), (lab.copy, "app2")):
            hsmctl(f"sync check {cluster} --via login")
            assert data(f"key list --cluster {cluster}")
            assert set(data(f"net probe --cluster {cluster}", "pairs[].client")) == {host}
            assert set(data(f"client check --cluster {cluster}", "findings[].host", codes=(0, 1))) == {host}
        assert "{cluster}" not in hsmctl("status --host", codes=(0, 1)).text
        assert "{cluster}" not in hsmctl("posture check -o json", codes=range(7)).text
        assert not list(lab.folder.rglob("breaker.json"))
