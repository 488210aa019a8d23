"""The manual's "Initialize step by step", followed as printed on an empty lab with closed security groups."""

import pytest
from support.forked_runs import Operator
from support.lab.rehearsal import rehearsal
from support.manual_page import PASSPHRASE, ManualPage, prepare_reader
from support.shown_output import compares_output

pytestmark = pytest.mark.extended

CONFIG = "prod.toml"
READER = Operator({"": PASSPHRASE}, confirms=True)


@compares_output("first-cluster", "Initialize step by step")
def test_the_separate_commands_end_with_a_cluster_that_passes_the_sync_check() -> None:
    with rehearsal("--empty --zones 2 --closed-groups") as lab:
        prepare_reader(lab)
        ManualPage("first-cluster", lab, CONFIG, READER, procedure="What you need").follow(until="config check")
        page = ManualPage("initialization", lab, CONFIG, READER)
        page.follow(until="client add")
        assert "the connection is not tested" in page.run("client add").text
        assert "app1 is set up already" in page.type("hsmctl -c prod client add app1", 5).text
        page.follow(until="sync check")
        assert "No differences found" in page.run("sync check").text
