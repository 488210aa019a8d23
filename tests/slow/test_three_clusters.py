"""The manual's scheduled lines and `status` are quiet for a busy, a small and a parked cluster, until a key is lost."""

import re

import pytest
from support.forked_runs import data, hsmctl, shell
from support.lab.rehearsal import rehearsal

from hsmctl.base.manual_pages import manual_text

pytestmark = pytest.mark.slow

RUNS = 50
ANY_CODE = range(7)


def add_small_cluster(lab, name, host, backup):
    hsmctl(f"config set cluster.{name}.clients {host} cluster.{name}.min_hsms 1 cluster.{name}.min_azs 1")
    hsmctl(f"cluster up {name} --from-backup {backup} --hsms 1 --confirm {name} --switch-client test", (0, 6))
    for tool in (lab.installation(host).root / "bin").glob("configure-*"):
        shell(f"{tool} --disable-key-availability-check")
    hsmctl(f"client check {host} --cluster {name}")


def test_no_alarm_until_a_listed_key_is_lost(scale):
    page = manual_text("monitoring")
    cron = re.search(r"```crontab\n(?:\S+ ){5}(.*)", page)[1].replace("/usr/local/bin/", "")
    nagios = re.search(r"--lab (sync check .* -o nagios)", page)[1]
    with rehearsal("--hsms 2 --seed-keys 2 --delay 0 --clients 3 --workload --key-changes 600 --copy-time 1s") as lab:
        busy = data("cluster list", "[0].cluster_id")
        second_hsm = data("hsm list", "[1].hsm_id")
        hsmctl("config set count_only_users batch_cu")
        hsmctl("lab fault inject backup-taken")
        backup = data("backup list", "[0].backup_id")
        add_small_cluster(lab, "small", "app2", backup)
        add_small_cluster(lab, "parked", "app3", backup)
        hsmctl("lab fault inject backup-taken")
        parked = data("cluster show parked", "cluster_id")
        hsmctl(f"cluster scale parked --to 0 --allow-outage night --confirm {parked[-6:]}")
        hsmctl("config unset cluster.parked.min_hsms cluster.parked.min_azs")
        hsmctl(f"kms store create vault --cluster {busy}")
        hsmctl("kms store connect vault")

        alarms = []
        for run in range(max(2, round(RUNS * scale))):
            if mail := shell(cron).stdout:
                alarms.append(mail)
            for line in ("status", nagios) if run % 4 == 0 else ("status",):
                ended = hsmctl(line, ANY_CODE)
                if ended.code:
                    alarms.append(ended.text)
        assert not alarms, f"{len(alarms)} alarms:\n" + "\n".join(alarms)

        hsmctl(f"lab fault inject key-missing --hsm {second_hsm} --key db-kek-000")
        assert "db-kek-000" in shell(cron, ANY_CODE).stdout
        assert not shell(cron).stdout
        assert "db-kek-000" in hsmctl("status", (1,)).out
