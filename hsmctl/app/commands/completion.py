"""The command `completion`, which prints the script that makes a shell complete hsmctl's commands.

click generates the script.
"""

import click
from click.shell_completion import get_completion_class

from hsmctl.base.errors import UsageError
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import View

VARIABLE = "_HSMCTL_COMPLETE"
"""The environment variable by which the script asks hsmctl for completions."""


@verb("completion", 'eval "$(hsmctl completion bash)"', "hsmctl completion fish")
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def noun(session: Session, shell: str) -> int:
    """Print the completion script of a shell.

    For bash or zsh, add the first example to ~/.bashrc or ~/.zshrc, with the name of the shell. For fish, save the
    output as ~/.config/fish/completions/hsmctl.fish.
    """
    completion_class = get_completion_class(shell)
    if completion_class is None:
        raise UsageError(f"shell {shell}", "this version of click does not support it", "hsmctl completion bash")
    script = completion_class(click.get_current_context().find_root().command, {}, "hsmctl", VARIABLE).source()
    return session.show_local(VIEW, _mend_for_zsh(script) if shell == "zsh" else script)


def _mend_for_zsh(script: str) -> str:
    """Make click's script keep the option in `--option=VALUE`, and start zsh's completion if nothing else has."""
    keep_option = '    [[ $PREFIX == --*=* ]] && compset -P 1 "*="\n'
    start_completion = "    (( $+functions[compdef] )) || { autoload -Uz compinit && compinit -i }\n"
    script = script.replace("    for type key descr in", f"{keep_option}    for type key descr in")
    script = script.replace(" -U", " -U ${IPREFIX:+-i$IPREFIX}")
    return script.replace("    compdef ", f"{start_completion}    compdef ")


VIEW: View[str] = View(
    schema="completion@1", document=str, lines=lambda script, _: script.splitlines(), names=lambda script: [script]
)
