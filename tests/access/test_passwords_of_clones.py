"""In a lab: no admin password is lost when a cluster and its restored copy change theirs."""

from __future__ import annotations

import re

from support.forked_runs import hsmctl
from support.lab.original_and_copy import original_and_copy, restore

from hsmctl.base.settings import Flags
from hsmctl.base.settings_loader import load
from hsmctl.connection import Connection


def test_both_clusters_and_a_later_restore_accept_what_is_stored() -> None:
    with original_and_copy() as lab:
        aws = Connection(load(Flags(lab=True)), input).aws
        secrets = aws.client("secretsmanager")
        parameters = aws.client("ssm")
        first_password = lab.password_file("admin").read_text().strip()
        secrets.create_secret(Name="hsm/admin", SecretString=first_password)

        def name_place(table: str, source: str) -> None:
            with lab.context_file.open("a") as context:
                context.write(f"\n[context.lab.{table}]\nadmin = {{ {source} }}\n")

        name_place("passwords", 'secretsmanager = "hsm/admin"')
        hsmctl("user change-password admin --cluster copy", (5,), says="add --sink WHERE")
        parameters.put_parameter(Name="/copy/admin", Value="chosen-by-Ann-1", Type="SecureString", KeyId="alias/team")
        hsmctl("user change-password admin --cluster copy --sink ssm:/copy/admin")
        name_place(f"cluster.{lab.copy}.passwords", 'ssm = "/copy/admin"')
        for cluster in (lab.original, lab.copy):
            hsmctl(f"user change-password admin --cluster {cluster}")

        assert secrets.get_secret_value(SecretId="hsm/admin")["SecretString"] != first_password
        described = parameters.describe_parameters()["Parameters"]
        assert [parameter["KeyId"] for parameter in described] == ["alias/team", "alias/team"]
        parameters.put_parameter(Name="/other", Value="1", Type="SecureString", KeyId="alias/team")
        parameters.put_parameter(Name="/other", Value="2", Type="SecureString", Overwrite=True)
        assert parameters.get_parameter_history(Name="/other")["Parameters"][-1]["KeyId"] == "alias/aws/ssm"

        plan = hsmctl(f"cluster create --from-backup {lab.backup} --allow-single-az test --dry-run")
        label = re.search(r"\((replaced-\S+)\)", plan.text)[1]
        kept = secrets.get_secret_value(SecretId="hsm/admin", VersionStage=label)["SecretString"]
        restored = restore(lab.backup, "restored")
        secrets.create_secret(Name="restored/admin", SecretString=kept)
        name_place("cluster.restored.passwords", 'secretsmanager = "restored/admin"')
        for cluster in (lab.original, lab.copy, restored):
            lab.point("app1", cluster)
            hsmctl(f"user create ann --role crypto-user --cluster {cluster} --sink file:{lab.folder}/ann-{cluster}")
