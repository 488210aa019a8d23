"""How hsmctl changes something, so that the change can be previewed, interrupted and resumed.

An area describes a change as a `Plan` (`rules/plan.py`): steps and preconditions, as data. `Operations.apply`
(`operations.py`) locks the cluster and runs each step with the area's `Playbook`, recording it in the journal. A plan
that was started is an `Operation` (`rules/operation.py`); it is read back from the journal, and can be resumed at its
first unfinished step. `storage.py` declares the journal, locks and holds, and the package `state` implements them.
"""
