"""Tests that the line of each key in a configuration file is found by the name that errors use."""

from hsmctl.base.settings.lines import key_lines, line_of

TEXT = """default_context = "prod"
[context.prod] # comment
region = "x"
[[context.prod.clients]]
name = "a"
[[context.prod.clients]]
"host" = "b"
[context."odd name"]
region = "y"
"""


def test_lines_of_keys() -> None:
    lines = key_lines(TEXT)
    assert lines["default_context"] == 1
    assert lines["context.prod.region"] == 3
    assert lines["context.prod.clients[1].host"] == 7
    assert lines["context.odd name.region"] == 9


def test_a_key_without_a_line_has_that_of_its_table() -> None:
    lines = key_lines(TEXT)
    assert line_of("context.prod.clients[1].name", lines) == 6
    assert line_of("context.prod.clusters[0]", lines) == 2
    assert line_of("nothing", lines) is None
