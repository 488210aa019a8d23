"""The product has no function that only tests call. Names are compared, so a common name can hide one."""

import re
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).parents[1]
UNDECORATED = re.compile(r"\n\n *(?:@(?:\w*property|\w+method)\n *)?(?:async )?def (\w+)")
CALLED_BY_NAME = re.compile(r"(_|_?on|action|watch|render|get_content)_")
CALLED_BY_LIBRARIES = {
    *("_missing_", "handle_error", "log_message", "service_actions", "verify_request", "private_bytes_raw"),
    *("_fatal_error", "allow_focus", "can_replace", "discover", "get_default_screen", "has_expired"),
    *("add_to_parser", "check_action", "consume_value"),
}


def test_every_function_is_named_outside_the_tests():
    paths = [*ROOT.glob("hsmctl/**/*.py"), *ROOT.glob("screens/**/*.py")]
    source = "\n".join(path.read_text() for path in paths)
    mentions = Counter(re.findall(r"\w+", source + (ROOT / "scripts/manual").read_text()))
    unused = {name for name in UNDECORATED.findall(source) if mentions[name] == 1 and not CALLED_BY_NAME.match(name)}
    assert unused - CALLED_BY_LIBRARIES == set()
