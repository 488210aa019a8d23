"""Tests that text files of editors, spreadsheets and Windows are read or refused by their cause."""

import codecs
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hsmctl.base.documents import json_document, toml_document
from hsmctl.base.errors import UsageError
from hsmctl.base.text_file import decode_text, lookalike, read_text

TEXT = "name = 'Müller'\nlast\n"


@pytest.mark.parametrize(
    "data",
    [
        TEXT.encode(),
        codecs.BOM_UTF8 + TEXT.encode(),
        codecs.BOM_UTF8 + TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r").encode(),
    ],
)
def test_common_encodings_and_line_ends_are_read(data: bytes) -> None:
    assert decode_text(data, "file") == TEXT


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be"])
def test_utf_16_is_refused(encoding: str, strict: bool) -> None:
    with pytest.raises(UsageError, match="file: it has zero bytes") as caught:
        decode_text(TEXT.encode(encoding), "file", strict=strict)
    assert caught.value.hint == "save the file as UTF-8"


def test_a_zero_byte_matters_only_where_all_must_be_text() -> None:
    assert decode_text(b"a\0", "file", strict=False) == "a\0"
    with pytest.raises(UsageError, match="zero bytes"):
        decode_text(b"a\0", "file")


@pytest.mark.parametrize("encoding", ["cp1252", "cp850", "mac-roman"])
def test_a_code_page_is_refused_with_the_line(encoding: str) -> None:
    with pytest.raises(UsageError, match="file: line 2 is not UTF-8: byte 0x"):
        decode_text(b"first\n" + TEXT.encode(encoding), "file")


@given(st.binary(max_size=40))
def test_any_bytes_are_text_or_a_usage_error(data: bytes) -> None:
    with suppress(UsageError):
        assert "\r" not in decode_text(data, "file")


@pytest.mark.parametrize(
    ("char", "name"),
    [("\u00a0", "no-break space"), ("\u200b", "zero width space"), ("“", "left double quotation mark")],
)
def test_characters_that_look_like_others_are_named(char: str, name: str) -> None:
    assert lookalike(f"b = {char}c") == f"U+{ord(char):04X}, {name}"
    assert lookalike("ä = 'b'\n\tc") == ""


def test_a_file_beyond_the_limit_is_refused_before_its_end() -> None:
    with pytest.raises(UsageError, match="larger than 1 MiB"):
        read_text(Path("/dev/zero"))


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("a = " + "[" * 9_000 + "]" * 9_000, "nested too deeply"),
        (".".join("a" * 90_000) + " = 1", "nested too deeply"),
        ("a = " + "9" * 9_000, "Exceeds the limit"),
        ("a\n", "at line 1"),
    ],
    ids=["lists", "key", "number", "word"],
)
def test_toml_that_cannot_be_parsed_is_refused_quickly(text: str, why: str) -> None:
    with pytest.raises(UsageError, match=f"file: not TOML: .*{why}"):
        toml_document(text, "file")


@pytest.mark.parametrize(
    ("text", "why"),
    [("", "empty"), (" \n", "empty"), ("[" * 99_999, "too deeply"), ("9" * 9_000, "limit"), ("{", "line 1")],
    ids=["empty", "blank", "deep", "long", "half"],
)
def test_json_that_cannot_be_parsed_is_a_value_error(text: str, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        json_document(text)


@pytest.mark.parametrize(("limit", "shown"), [(1 << 20, "1 MiB"), (32_768, "32 KiB"), (1_500_000, "1,500,000 bytes")])
def test_a_limit_is_named_without_rounding(tmp_path: Path, limit: int, shown: str) -> None:
    (tmp_path / "large").write_bytes(bytes(limit + 1))
    with pytest.raises(UsageError, match=f"larger than {shown}$"):
        read_text(tmp_path / "large", limit)
