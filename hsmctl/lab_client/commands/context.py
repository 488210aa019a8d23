"""`hsmctl lab context`: prints settings with which hsmctl uses the lab like a real AWS account.

Unlike the built-in context of `--lab`, this "ordinary" one goes through an AWS profile, which is printed too. The lab's
own program generates both texts.
"""

import re
from collections.abc import Iterator
from dataclasses import replace

import click

from hsmctl.base.errors import UsageError
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.loader import LAB
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.lab_client.values import LabContext


@verb(
    "context",
    "hsmctl lab context",
    "hsmctl lab context staging",
    "hsmctl lab context staging --aws-profile",
)
@click.argument("name", default="rehearsal")
@click.option("--aws-profile", is_flag=True, help="Print only the AWS profile, for ~/.aws/config.")
def context(session: Session, name: str, *, aws_profile: bool) -> int:
    """Print an ordinary context that uses the lab as it would use AWS, and its AWS profile.

    NAME is the name of both. Default: rehearsal.
    """
    if name in (LAB, "default"):
        raise UsageError(f"context {name}", "this name is reserved", "hsmctl lab context rehearsal")
    if not re.fullmatch(r"\w[\w-]*", name, re.ASCII):
        raise UsageError(f"context {name}", "use only letters, digits, - and _", "hsmctl lab context rehearsal")
    lab_context = session.without_context.use(LabProgram).context(name)
    view = replace(CONTEXT, lines=_profile_lines) if aws_profile else CONTEXT
    return session.show_local(view, lab_context, ContextKind.LAB)


def _context_lines(lab_context: LabContext, _: Page) -> Iterator[str]:
    """Yield the context as TOML that can be appended to a file, with the AWS profile as a comment."""
    yield ""
    yield from lab_context.context.splitlines()
    yield ""
    yield f"# Its AWS profile. To add it: hsmctl lab context {lab_context.name} --aws-profile >> ~/.aws/config"
    for line in lab_context.aws_profile.splitlines():
        yield f"# {line}"


def _profile_lines(lab_context: LabContext, _: Page) -> list[str]:
    return ["", *lab_context.aws_profile.splitlines()]


CONTEXT: View[LabContext] = View(
    schema="lab.context@1", document=LabContext, lines=_context_lines, names=lambda lab: [lab.name]
)
