"""A class name means one thing in the product, so that a reader need not look up which class is meant."""

import re
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).parents[1]
TOP_LEVEL_CLASS = re.compile(r"^class (\w+)", re.MULTILINE)


def test_no_class_name_is_defined_twice():
    files_by_name = defaultdict(list)
    for path in [*ROOT.glob("hsmctl/**/*.py"), *ROOT.glob("screens/**/*.py")]:
        for name in TOP_LEVEL_CLASS.findall(path.read_text()):
            files_by_name[name].append(str(path.relative_to(ROOT)))
    repeated = {name: files for name, files in files_by_name.items() if len(files) > 1}
    assert repeated == {}
