"""The list of a cluster's HSMs, and its facts from AWS."""

from __future__ import annotations

from typing import ClassVar

from hsmctl.screens.state.cluster_problems import hsm_mark, hsm_problem, problems_of, worst_hsms_first
from hsmctl.screens.state.cluster_verdict import area_marks, cluster_verdict, problem_word
from hsmctl.screens.state.command import UiCommand, form_command, needs_initialization
from hsmctl.screens.state.command_list import (
    ADD,
    CEREMONY,
    CHECK,
    DESCRIBE,
    FILTER,
    HOLD,
    OPEN,
    RELEASE,
    REMOVE,
    REPLACE,
)
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.short_names import state_word, zone_names
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.check_verdict import key_count
from hsmctl.screens.views.cluster_details import certificate_lines, change_lines
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.views.hsm_details import hsm_description
from hsmctl.screens.views.problem_panel import sentence
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines, heading
from hsmctl.screens.widgets.facts import cluster_facts, cluster_title
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted

_NO_HSM = (
    (("This cluster has no HSM.", TextRole.STRONG),),
    (("Its keys cannot be used until you add one with +. Without HSMs it costs nothing.", TextRole.MUTED),),
)

FORMS = (
    form_command("scale", "set the number of HSMs", "cluster", "scale")._replace(
        shorthand=lambda word: "total" if word.isdecimal() else ""
    ),
    form_command("reset_login", "allow refused PINs to be tried again", "login", "reset", changes=False),
    form_command("modify", "change backup retention or HSM type", "cluster", "modify"),
    form_command("delete_cluster", "delete the cluster; it must have no HSM", "cluster", "delete"),
)
"""Forms of `hsmctl cluster` and `hsmctl login`."""


class ClusterScreen(ClusterBaseScreen):
    """The screen of one cluster."""

    commands: ClassVar[tuple[UiCommand, ...]] = (
        *ClusterBaseScreen.commands,
        CHECK,
        HOLD,
        RELEASE,
        ADD,
        REMOVE,
        REPLACE,
        *FORMS,
    )
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, ADD, REPLACE, REMOVE, FILTER)

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self.hsms: Table[Hsm] = Table(self._columns(), lambda hsm: hsm.hsm_id, id="hsms", empty=_NO_HSM)
        super().__init__(session, cluster, self.hsms)

    @property
    def selected_id(self) -> str | None:
        """The id of the selected HSM."""
        return self.hsms.current.hsm_id if self.hsms.current else self._cluster.cluster_id

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """The commands in the key line."""
        return (CEREMONY, ADD, DESCRIBE) if needs_initialization(self) else self.main_commands

    def show(self) -> None:
        """Show the current data."""
        self.hsms.show(worst_hsms_first(self.cluster, self.fleet))
        self.verdict.draw(self._verdict)
        self.detail.update()

    def describe(self, width: int) -> Description | None:
        """What is wrong with the selected HSM, and its facts; without an HSM, those of the cluster."""
        if hsm := self.hsms.current:
            return hsm.hsm_id, hsm_description(self.cluster, hsm, self.fleet, width)
        return cluster_title(self.cluster), fact_lines(cluster_facts(self.cluster), width)

    def action_open(self) -> None:
        """Open the selected HSM."""
        if self.hsms.current:
            self.action_go("hsm")
        else:
            self.action_describe()

    def _verdict(self, room: Size) -> list[Spans]:
        """How many HSMs work, or the worst problem of one."""
        cluster = self.cluster
        mark, count = next(area_marks(cluster, self.fleet))
        worst = next((each for each in problems_of(cluster, self.fleet) if each.noun in ("hsm", "cluster")), None)
        if worst:
            return verdict_lines(worst.mark, problem_word(worst), sentence(worst.text), room.width)
        if mark is None or not cluster.hsms:
            return verdict_lines(*cluster_verdict(cluster, self.fleet), room.width)
        zones = counted(len({hsm.zone for hsm in cluster.hsms}), "AZ")
        return verdict_lines(mark, "checking" if mark is Mark.PENDING else "active", f"{count} in {zones}", room.width)

    def _detail(self, room: Size) -> list[Spans]:
        """Changes in progress, the selected HSM, and the cluster with its certificates."""
        cluster, hsm = self.cluster, self.hsms.current
        lines = list(change_lines(self.session.fleet.runs, cluster))
        lines += [*hsm_description(cluster, hsm, self.fleet, room.width), ()] if hsm else []
        lines += [heading("Cluster"), *fact_lines(cluster_facts(cluster), room.width)]
        return [*lines, (), *certificate_lines(cluster)]

    def _columns(self) -> tuple[TableColumn[Hsm], ...]:
        """The columns. They read the current data each time they are drawn."""

        def mark(hsm: Hsm) -> Spans:
            return sign(hsm_mark(hsm, self.cluster, self.fleet)), (f" {hsm.hsm_id}", TextRole.STRONG)

        def zone(hsm: Hsm) -> str:
            names = zone_names(self.cluster.subnets or (hsm.zone,))
            return names.get(hsm.zone, hsm.zone)

        def keys(hsm: Hsm) -> str:
            return key_count(self.session.fleet.check(self.cluster), hsm.hsm_id)

        def why(hsm: Hsm) -> str:
            return hsm_problem(self.cluster, hsm.hsm_id, self.session.fleet)

        return (
            TableColumn(heading=("HSM",), text=lambda hsm: hsm.hsm_id, draw=mark, width=17, grows=True),
            TableColumn(heading=("ZONE",), text=zone, width=4, grows=True),
            TableColumn(heading=("STATE",), text=lambda hsm: state_word(hsm.state), width=6, grows=True),
            TableColumn(heading=("ADDRESS",), text=lambda hsm: hsm.address or "–", width=11, grows=True, from_width=90),
            TableColumn(heading=("KEYS",), text=keys, width=4, align_right=True, grows=True),
            TableColumn(heading=("WHY",), text=why, width=8, grows=True),
            TableColumn(
                heading=("INTERFACE",), text=lambda hsm: hsm.eni_id, role=TextRole.MUTED, width=21, from_width=120
            ),
        )
