"""Writes the result of a check as JUnit XML for CI systems (`-o junit`).

`Output` calls it with a `MonitoringResult`. The overall verdict and each of its cases become test cases: critical
results and warnings are failures, and unknown results are errors. Characters that XML does not allow are escaped as in
all other output, and the document is ASCII.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import printable
from hsmctl.cli.view import AnswerOrigin, Case, MonitoringResult

_TAGS = {NagiosState.CRITICAL: "failure", NagiosState.WARNING: "failure", NagiosState.UNKNOWN: "error"}


def junit_xml(name: str, check: MonitoringResult, origin: AnswerOrigin, now: datetime) -> str:
    """Return the XML document of a check; its first test case is the verdict.

    Args:
        name: The name of the check, such as `sync.check`.
        check: The result: its `level` (a Nagios state), the verdict in `says`, counts by name in `figures`, and in
            `cases` a labelled result for each thing that was checked.
        origin: The environment (AWS or hsmctl's emulation), account and region that were checked.
    """
    cases = (Case(labels={"": "verdict"}, level=check.level, says=check.says), *check.cases)
    root = Element("testsuites", {"name": "hsmctl", **_counts(cases)})
    suite = SubElement(root, "testsuite", {"name": name, "timestamp": f"{now:%Y-%m-%dT%H:%M:%S}", **_counts(cases)})
    properties = SubElement(suite, "properties")
    origin_values = {"environment": origin.environment, "account": origin.account, "region": origin.region}
    for label, value in {**origin_values, **check.figures}.items():
        if value is not None:
            SubElement(properties, "property", {"name": label, "value": printable(str(value))})
    for case in cases:
        _add_test_case(suite, name, case)
    indent(root)
    document: bytes = tostring(root, encoding="us-ascii", xml_declaration=True)
    return document.decode("ascii")


def _add_test_case(suite: Element, name: str, case: Case) -> None:
    case_name = " ".join(printable(text) for text in case.labels.values())
    element = SubElement(suite, "testcase", {"classname": name, "name": case_name})
    tag = _TAGS.get(case.level)
    if tag is not None:
        lines = [printable(line) for line in case.says.splitlines()]
        level_name = case.level.name.lower()
        attributes = {"type": level_name, "message": next(iter(lines), level_name)}
        SubElement(element, tag, attributes).text = "\n".join(lines)


def _counts(cases: Sequence[Case]) -> Mapping[str, str]:
    """Return the XML attributes with the numbers of tests, failures and errors."""
    tags = [_TAGS.get(case.level) for case in cases]
    return {"tests": str(len(tags)), "failures": str(tags.count("failure")), "errors": str(tags.count("error"))}
