"""Kinds of step for tests of the engine. A function that stands for a method gets the step in place of `self`."""

from dataclasses import replace

from hsmctl.change.action import Action, ServedAction
from hsmctl.change.rules.impact import Impact


def stand_in(run, **members):
    """A kind of step without inputs, and by default without impact."""
    return altered(ServedAction(Action, None), run=run, **{"impact": Impact.NONE, **members})


def altered(served, **members):
    """The same kind of step, with other methods or values."""
    members = {name: _as_method(member) if callable(member) else member for name, member in members.items()}
    return replace(served, kind=type("StandIn", (served.kind,), members))


def _as_method(function):
    return lambda action, *arguments: function(action.planned, *arguments)
