"""One run of `doctor --out` shows how a cluster differs from what hsmctl assumes, and names nothing."""

import json
import re

import pytest
from support.forked_runs import hsmctl
from support.host.changed_cli import change_answers
from support.lab.rehearsal import rehearsal

pytestmark = pytest.mark.extended

THREE_CHANGES = {
    '"serial-number"': '"serial"',
    '"locked": "false"': '"locked": "no"',
    '"key-owners"': '"owned-by"',
}


@pytest.fixture(scope="module")
def lab():
    with rehearsal() as started:
        yield started


@pytest.fixture(autouse=True)
def ordinary_cli(lab):
    config = lab.config.read_text()
    settings = lab.installation("app1").root / "etc" / "lab.json"
    before = settings.read_text() if settings.exists() else "{}"
    yield
    lab.config.write_text(config)
    settings.write_text(before)


def set_lab_cli(lab, **settings):
    path = lab.installation("app1").root / "etc" / "lab.json"
    before = json.loads(path.read_text()) if path.exists() else {}
    path.write_text(json.dumps(before | settings))


def report_of(lab, code):
    hsmctl("doctor --out report.json", (code,))
    return json.loads((lab.folder / "report.json").read_text())


def levels(report):
    return {row["name"]: row["level"] for row in report["assumptions"]}


def command(report, mode, name):
    return next(row for row in report["cli"] if (row["mode"], row["command"]) == (mode, name))


def test_a_cluster_as_documented_passes_in_both_modes_and_its_report_names_nothing(lab):
    report = report_of(lab, 0)
    for name in ("cli-interactive", "cli-single", "cli-answers", "cli-keys", "cli-config", "audit-search", "zones"):
        assert levels(report)[name] == "ok", name
    assert command(report, "single", "key list")["runs"] == 1
    assert command(report, "interactive", "user list")["members"]["data.users[].locked"] == "text 'false'"
    assert "User Name" in next(row for row in report["audit_log"] if row["opcode"] == "CN_LOGIN")["fields"]
    private = (
        r"ops_cu|db-kek|app1|prod|127\.\d|\d{12}|0x[0-9a-f]{6}\b|0x0000|(cluster|hsm)-[a-z2-7]{11}\b|" + lab.folder.name
    )
    assert not re.search(private, json.dumps(report, ensure_ascii=False))


def test_one_report_has_three_changed_answers(lab):
    change_answers(lab, THREE_CHANGES)
    report = report_of(lab, 1)
    assert command(report, "interactive", "cluster hsm-info")["members"]["data.hsms[].serial"] == "text"
    assert command(report, "interactive", "user list")["members"]["data.users[].locked"] == "text 'no'"
    key_list = command(report, "interactive", "key list")
    assert "key list has no data.matched_keys[].key-info.key-owners" in key_list["differences"]
    assert key_list["members"]["data.matched_keys[].key-info.owned-by"] == "list"


@pytest.mark.parametrize("change", [{'"next_token"': '"continuation"'}, {"Enter password:": "PIN:"}])
def test_other_pages_and_another_question_fail(lab, change):
    change_answers(lab, change)
    assert levels(report_of(lab, 1))["cli-keys"] == "bad"


def test_users_that_are_json_members_are_not_named(lab):
    change_answers(lab, {'"users": ': '"users": {"zebedee": "full"}, "entries": '})
    assert "zebedee" not in json.dumps(report_of(lab, 1))


def test_without_the_interactive_mode_the_rest_is_tested_with_single_commands(lab):
    set_lab_cli(lab, interactive="gives-up", largest_page=100)
    report = report_of(lab, 1)
    assert [name for name, level in levels(report).items() if level == "bad"] == ["cli-interactive"]
    assert levels(report)["cli-keys"] == "ok"
    assert "ESC [6n" in command(report, "interactive", "cloudhsm-cli interactive")["last_control_sequences"]
    assert "--max-items" in command(report, "single", "key list")["other_output"][0]


def test_setup_leads_to_the_report_if_an_answer_cannot_be_read(lab):
    change_answers(lab, {'"matched_keys"': '"keys"'})
    ran = hsmctl("config setup --no-input --test-passwords", (3, 6))
    assert "key list has no data.matched_keys" in ran.text
    assert re.search(r"hsmctl .*doctor .*--out report\.json", ran.text)
