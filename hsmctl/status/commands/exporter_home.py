"""Finds out where this exporter runs, so that a page can say where a command must be run."""

import shlex
import socket
import sysconfig
from collections.abc import Iterable, Mapping

from hsmctl.base.settings import Context
from hsmctl.base.shell_lines import posix_line
from hsmctl.status.metrics import context_label
from hsmctl.status.rules.problem_words import ExporterHome

POD_NAMESPACE = "POD_NAMESPACE"
"""The variable in which the printed manifests give a pod its namespace."""
_OWN_FOLDERS = ("HSMCTL_CONFIG", "HSMCTL_STATE_HOME")


def exporter_home(environ: Mapping[str, str], contexts: Iterable[Context]) -> ExporterHome:
    """Return how to run a command with the settings and the state of this process, which exports these contexts."""
    shared = frozenset(context_label(context.name) for context in contexts if context.state)
    if "KUBERNETES_SERVICE_HOST" in environ:
        namespace = ["-n", environ[POD_NAMESPACE]] if POD_NAMESPACE in environ else []
        folder = sysconfig.get_path("scripts") + "/"
        prefix = shlex.join(["kubectl", "exec", "-it", *namespace, socket.gethostname(), "--", folder])
        return ExporterHome(place="in the exporter's pod", prefix=prefix, shared_contexts=shared)
    place = f"on the exporter's host {socket.gethostname()}, as {environ.get('USER') or 'its user'}"
    variables = "".join(posix_line(t"{name}={environ[name]} ") for name in _OWN_FOLDERS if environ.get(name))
    return ExporterHome(place=place, prefix=variables, shared_contexts=shared)
