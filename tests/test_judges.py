"""Each outside judge accepts a good input and rejects a bad one, and no test asks it in another place."""

import json
import re
import ssl
import zipfile
from pathlib import Path

import pytest
from jsonschema import ValidationError
from support import judges
from support.command_run import hsmctl
from support.forked_runs import shell
from support.judges import Rejected
from support.schema_check import validate, validate_cyclonedx, validate_ocsf
from support.world import REGION, World

TESTS = Path(__file__).parent
NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
DIRECT_CALL = re.compile(
    r"openssl\W+f?\W*verify\b|(openssl|jarsigner).*\W-verify\b|promtool\W+test\W+rules[^`]|text_string_to_metric_families"
    r'|Draft\d+Validator|JsonStrictValidator|py_ocsf_models|"systemd-analyze|"cfn-lint"|\["(zsh|fish|tcsh)", "-'
)
RULES = {"groups": [{"name": "all", "rules": [{"alert": "Down", "expr": "up == 0"}]}]}


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def corrupt_signature(file):
    begin, *lines, end = Path(file).read_text().splitlines()
    der = ssl.PEM_cert_to_DER_cert("\n".join((ssl.PEM_HEADER, *lines, ssl.PEM_FOOTER)))
    pem = ssl.DER_cert_to_PEM_cert(der[:-1] + bytes([der[-1] ^ 1]))
    Path(file).write_text(pem.replace(ssl.PEM_HEADER, begin).replace(ssl.PEM_FOOTER, end))


@pytest.mark.extended
def test_no_test_asks_a_judge_by_itself():
    others = [path for path in TESTS.rglob("*.py") if path.stem not in ("judges", "test_judges", "schema_check")]
    calls = [f"{path}: {call[0]}" for path in others for call in DIRECT_CALL.finditer(path.read_text())]
    assert calls == [], "use support/judges.py"


def test_a_missing_program_is_a_visible_skip():
    with pytest.raises(pytest.skip.Exception, match="no-such-judge is not installed"):
        judges.installed("no-such-judge")


def test_a_request_with_a_wrong_signature_is_rejected():
    shell(f"openssl req {NEW_KEY} -keyout key -subj /CN=web -out request")
    judges.verify_request("request")
    corrupt_signature("request")
    with pytest.raises(Rejected, match="verify failure"):
        judges.verify_request("request")


@pytest.mark.parametrize("file", ["root", "leaf"])
def test_a_certificate_with_a_wrong_signature_is_rejected(file):
    shell(f"openssl req -x509 {NEW_KEY} -keyout key -subj /CN=Root -out root")
    shell(f"openssl req -x509 {NEW_KEY} -keyout leaf.key -subj /CN=web -CA root -CAkey key -out leaf")
    assert judges.is_certificate_valid(file, "root")
    corrupt_signature(file)
    assert not judges.is_certificate_valid(file, "root")


def test_a_missing_certificate_is_not_taken_for_an_invalid_one():
    with pytest.raises(Rejected):
        judges.is_certificate_valid("leaf", "root")


def test_the_signature_of_another_message_is_rejected():
    Path("message").write_text("pay 1")
    shell("openssl ecparam -genkey -name prime256v1 -out key && openssl pkey -in key -pubout -out public")
    shell("openssl dgst -sha256 -sign key -out signature message")
    judges.verify_signature("message", "signature", "public")
    Path("message").write_text("pay 9")
    with pytest.raises(Rejected):
        judges.verify_signature("message", "signature", "public")


@pytest.mark.extended
def test_a_jar_that_is_not_signed_or_only_in_part_is_rejected():
    store = "-keystore store.p12 -storepass changeit"
    with zipfile.ZipFile("app.jar", "w") as jar:
        jar.writestr("first.txt", "hello")
    with pytest.raises(Rejected, match="unsigned"):
        judges.verify_jar("app.jar")
    shell(f"keytool -genkeypair -keyalg EC -alias jars -dname CN=jars {store} && jarsigner {store} app.jar jars")
    judges.verify_jar("app.jar", store)
    with zipfile.ZipFile("app.jar", "a") as jar:
        jar.writestr("second.txt", "hello")
    with pytest.raises(Rejected, match="unsigned entries"):
        judges.verify_jar("app.jar", store)
    with pytest.raises(Rejected, match="unsigned entries"):
        judges.verify_jar("app.jar")


def mismatches(values="1 1", query="ALERTS", rules=RULES, **changes):
    test = {
        "interval": "1m",
        "input_series": [{"series": "up", "values": values}],
        "promql_expr_test": [{"expr": query, "eval_time": "1m"}],
    }
    Path("rules.yml").write_text(json.dumps(rules))
    Path("test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [test], **changes}))
    return judges.rule_mismatches(Path("test.yml"))


@pytest.mark.extended
def test_promtool_tells_an_alert_from_none():
    assert mismatches("1 1") == ""
    assert 'alertname="Down"' in mismatches("0 0")


@pytest.mark.extended
@pytest.mark.parametrize(
    "fault",
    [
        {"values": "one"},
        {"query": "sum("},
        {"rules": {"groups": RULES["groups"] * 2}},
        {"rule_files": ["missing.yml"]},
        {"evaluation_interval": "often"},
    ],
    ids=lambda fault: next(iter(fault)),
)
def test_a_broken_file_does_not_read_as_no_alert(fault):
    with pytest.raises(Rejected):
        mismatches(**fault)


@pytest.mark.parametrize("labels", ['a="1",b="2"', 'b="2",a="1"', 'a="1",b="2",c=""'])
def test_a_doubled_series_is_rejected(labels):
    scrape = 'keys{a="1",b="2"} 1\nkeys{a="1",b="3"} 1\n'
    assert judges.metric_families(scrape)
    with pytest.raises(Rejected):
        judges.metric_families(f"{scrape}keys{{{labels}}} 2\n")


@pytest.mark.parametrize("time", ["yesterday", "2026-01-01", "2026-01-01T12:00:00", "2026-13-01T12:00:00Z"])
def test_a_time_in_another_format_does_not_match_the_schema(time):
    document = hsmctl(World(), "hsm", "list", "--json").document
    validate(document, "hsm.list@1")
    with pytest.raises(ValidationError, match="date-time"):
        validate(document | {"generated_at": time}, "hsm.list@1")


@pytest.mark.extended
def test_a_wrong_cyclonedx_file_is_rejected():
    validate_cyclonedx('{"bomFormat": "CycloneDX", "specVersion": "1.6"}')
    with pytest.raises(AssertionError):
        validate_cyclonedx('{"bomFormat": "nonsense", "specVersion": "1.6"}')


@pytest.mark.extended
@pytest.mark.parametrize("fault", [{"severity_id": 77}, {"undeclared": 1}, {"class_uid": 1}], ids=str)
def test_a_wrong_ocsf_event_is_rejected(fault):
    event = json.loads(hsmctl(World(), "posture", "check", "--rule", "BK-06", "-o", "ocsf").out)
    validate_ocsf(event)
    with pytest.raises((AssertionError, ValueError)):
        validate_ocsf(event | fault)


@pytest.mark.extended
@pytest.mark.parametrize("line", ["NoNewPrivilege=yes", "Restart=sometimes", "ExecStart=/bin/false"])
def test_a_unit_with_a_wrong_line_is_rejected(line, tmp_path):
    unit = tmp_path / "judged.service"
    unit.write_text("[Service]\nExecStart=/bin/true\n")
    judges.verify_units(unit)
    unit.write_text(f"{unit.read_text()}{line}\n")
    with pytest.raises(Rejected):
        judges.verify_units(unit)


@pytest.mark.slow
def test_an_alarm_without_its_properties_is_rejected():
    template = Path("alarms.json")
    template.write_text(
        json.dumps({"Resources": {"Alarm": {"Type": "AWS::CloudWatch::Alarm", "Properties": {"A": 1}}}})
    )
    with pytest.raises(Rejected):
        judges.verify_template(template, REGION)


@pytest.mark.parametrize("name", judges.SHELLS)
def test_a_shell_rejects_an_open_quote(name, tmp_path):
    assert judges.shell_output(name, "echo 'a  b'", tmp_path) == "a  b\n"
    with pytest.raises(Rejected):
        judges.shell_output(name, "echo 'a  b", tmp_path)
