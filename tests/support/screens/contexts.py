"""A configuration file with contexts to switch to."""

import io
from pathlib import Path

from hsmctl.base.errors import Unreachable
from hsmctl.base.settings import Settings
from hsmctl.cli.output import Output
from hsmctl.cli.session import Session
from hsmctl.connection import Connection
from hsmctl.screens.state.session.other_contexts import OtherContexts


def configured(folder: Path, *connections: Connection) -> OtherContexts:
    """The contexts of these connections. Of several with one name, the first has the configured region."""
    known = {(each.context.name, each.context.region): each for each in connections}
    regions = dict(reversed(known.keys()))
    file = folder / "config.toml"
    file.write_text("".join(f'[context.{name}]\nregion = "{region}"\n' for name, region in regions.items()))
    file.chmod(0o600)

    def connect(settings: Settings, _: object) -> Connection:
        context = settings.context
        if (context.name, context.region) not in known:
            raise Unreachable(context.region, "no such region")
        return known[context.name, context.region]

    command = Session(
        out=Output(stdout=io.StringIO(), stderr=io.StringIO(), environ={}),
        environ={"HSMCTL_CONFIG": str(file), "HSMCTL_STATE_HOME": str(folder), "HSMCTL_LAB_HOME": str(folder / "lab")},
        age=lambda: 0.0,
        connect=connect,
    )
    return OtherContexts(command)
