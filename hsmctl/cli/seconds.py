"""The type of options that are a length of time."""

from __future__ import annotations

import re

import click

_UNITS = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3_600.0, "d": 86_400.0, "": 1.0}
_LONGEST = 50 * 365 * 86_400.0
"""Longer times overflow dates and timers."""


class Seconds(click.ParamType[float]):
    """A length of time such as 10s, 500ms, 2m, 26h or 3d; a bare number is seconds."""

    name = "time"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """The time in seconds."""
        if isinstance(value, float):
            return value
        match = re.fullmatch(r"(\d+(?:\.\d+)?)(ms|s|m|h|d|)", str(value))
        if match is None:
            self.fail(f"{value} is not a time such as 10s or 2m", param, ctx)
        return min(float(match[1]) * _UNITS[match[2]], _LONGEST)
