"""Details of the selected cluster on the fleet screen. Imported with the first cluster."""

from __future__ import annotations

from collections.abc import Sequence

from hsmctl.screens.state.cluster_problems import problems_of
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.problem import Problem
from hsmctl.screens.state.short_names import cluster_name
from hsmctl.screens.views.check_verdict import hsm_tiles, next_step_lines, result_lines
from hsmctl.screens.widgets.detail import fact_lines
from hsmctl.screens.widgets.facts import cluster_facts, problem_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole
from hsmctl.screens.widgets.tiles import tile_lines
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.status.rules.cluster_findings import RUNNING_STATES

_TIGHT = 7
"""Up to this height, no line is left blank."""
_ROOMY = 16
"""From this height on, facts are shown, and the worst problems with their next steps."""


def selected_cluster_lines(
    cluster: Cluster, fleet: FleetState, room: Size, selected: Problem | None
) -> Sequence[Spans]:
    """Show the cluster's check, problems, HSMs and facts, as far as there is room.

    The `selected` problem always has room.
    """
    name = (f" {cluster_name(cluster)}", TextRole.STRONG)
    more = dict.fromkeys((cluster_name(cluster), cluster.cluster_id, f"{cluster.hsm_type} {cluster.mode}"))
    lines: list[Spans] = [(name, ("".join(f"  {each}" for each in list(more)[1:]), TextRole.MUTED))]
    lines += (
        result_lines(fleet.check(cluster), room.width)
        if cluster.state in RUNNING_STATES
        else next_step_lines(cluster, room.width)
    )
    roomy = problems_of(cluster, fleet)[: room.height // 8] if room.height > _ROOMY else ()
    lines += problem_lines((selected,) if selected else roomy, room.width)
    if room.height > _TIGHT:
        lines.append(())
    lines += tile_lines(hsm_tiles(cluster, fleet), Size(room.width, room.height - len(lines)))
    if room.height > _ROOMY:
        lines += [(), *fact_lines(cluster_facts(cluster), room.width)]
    return lines
