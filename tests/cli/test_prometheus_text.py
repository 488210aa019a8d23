"""`-o prometheus` is valid whatever its labels hold."""

import io

import pytest
from support.judges import metric_families
from support.world import NOW

from hsmctl.base.scale import NagiosState
from hsmctl.cli.output import Format, Output
from hsmctl.cli.view import AnswerOrigin, Case, MonitoringResult, View


@pytest.mark.parametrize(
    ("label", "read_back"),
    [("invoices\r", "invoices\\x0d"), ('a"\\b\nc', 'a"\\b\nc'), ("schlüssel…", "schlüssel…"), ("\udcff", "\\udcff")],
)
def test_a_label_has_only_the_escapes_of_the_format_in_any_locale(label, read_back):
    check = MonitoringResult(
        level=NagiosState.OK, says="", figures={}, cases=[Case(labels={"key": label}, level=NagiosState.OK)]
    )
    view = View(schema="sync.check@1", document=str, lines=list, names=list, check=lambda _: check)
    stdout = io.TextIOWrapper(io.BytesIO(), "ascii", errors="backslashreplace", write_through=True)
    output = Output(stdout=stdout, stderr=io.StringIO(), environ={}, format=Format.PROMETHEUS)
    output.answer(view, "", AnswerOrigin(environment="aws", account=None, region=None), NOW, (), 0)
    text = stdout.buffer.getvalue().decode()
    assert "\\" not in text.replace("\\\\", "").replace('\\"', "").replace("\\n", "")
    samples = [sample for family in metric_families(text) for sample in family.samples]
    assert [sample.labels["key"] for sample in samples if "key" in sample.labels] == [read_back]
