"""What every command is written with. The commands themselves are in the folder `commands` of their area.

A command is a function with the decorator `verb` (`verb.py`) and options from `parameters.py`. It gets a `Session`
(`session.py`), asks a service of `session.connection`, and passes the result to `session.show` with a `View`
(`view.py`). `output.py` then writes it as a table, as JSON or in a monitoring format. A command that changes something
builds a plan instead, which `run_change` (`change.py`) shows, has confirmed and runs.
"""
