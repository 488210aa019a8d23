"""A fix is a command and a sentence; only the command is quoted and gets options."""

import pytest

from hsmctl.base.fix import Fix, leading_command


@pytest.mark.parametrize(
    ("hint", "command"),
    [
        ("hsmctl doctor", "hsmctl doctor"),
        ("hsmctl sync hold set c --reason 'a, b; or c'", "hsmctl sync hold set c --reason 'a, b; or c'"),
        ("hsmctl status --regions a,b", "hsmctl status --regions a,b"),
        ("hsmctl cluster wait c, then try again", "hsmctl cluster wait c"),
        ("hsmctl mtls enforce or hsmctl mtls release", "hsmctl mtls enforce"),
        ("hsmctl net probe; hsmctl client check", "hsmctl net probe"),
        ("after the next backup: hsmctl backup drill c", ""),
    ],
)
def test_a_hint_is_a_command_only_if_it_is_nothing_else(hint, command):
    assert leading_command(hint) == command
    assert Fix.of_hint(hint) == (Fix(command=hint) if hint == command else Fix(says=hint))
