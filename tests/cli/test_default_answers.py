"""The default answers of typical situations are short, and are those in tests/data/answers, where people read them.

After a change of a text, `--snapshot-update` writes the files again. Read the difference before you commit it.
"""

import re
from pathlib import Path

import pytest
from support.answers.situations import SITUATIONS

ANSWERS = Path(__file__).parents[1] / "data" / "answers"
_STATUS_TABLE = re.compile(r"^ +CLUSTER +HSMS +KEYS.*\n.+", re.MULTILINE)
"""It has one row, and is no text to read."""


@pytest.mark.parametrize("name", SITUATIONS)
def test_the_answer_is_short_and_the_recorded_one(name, tmp_path, pytestconfig):
    situation = SITUATIONS[name]
    ran = situation.answer(tmp_path)
    assert len(_STATUS_TABLE.sub("", ran.out + ran.err).split()) <= situation.most_words, ran.out + ran.err
    text = f"$ hsmctl {situation.line}     # exit {int(ran.code)}\n{ran.err}{ran.out}"
    file = ANSWERS / f"{name}.txt"
    if pytestconfig.getoption("--snapshot-update"):
        file.write_text(text, encoding="utf-8")
    assert text == file.read_text(encoding="utf-8")


def test_every_recorded_answer_has_its_situation():
    assert {file.stem for file in ANSWERS.iterdir()} == SITUATIONS.keys()
