"""A check opens at most two sessions to a host, however many HSMs there are."""

import re
from collections import Counter

import pytest
from support.forked_runs import hsmctl
from support.lab.rehearsal import rehearsal

pytestmark = pytest.mark.extended

SESSION = '#!/bin/sh\necho "$1" >>{0}/sessions\nexec ssh -T -F {0}/lab/client/ssh_config "$@"\n'


@pytest.fixture(scope="module")
def log():
    with rehearsal("--hsms 3 --clients 2 --seed-keys 2") as lab:
        session = lab.folder / "session"
        session.write_text(SESSION.format(lab.folder))
        session.chmod(0o700)
        settings = re.sub(
            r'(?m)^(name = "app\d"\n)host = (".*")', rf'\1exec = ["{session}", \2]', lab.config.read_text()
        )
        lab.config.write_text(settings)
        yield lab.folder / "sessions"


@pytest.mark.parametrize(
    "line",
    ["sync check", "sync check --via login", "sync check --via each-hsm", "net probe", "client check", "key list"],
)
def test_sessions_of_a_check(log, line):
    log.write_text("")
    hsmctl(line)
    assert 1 <= max(Counter(log.read_text().split()).values()) <= 2
