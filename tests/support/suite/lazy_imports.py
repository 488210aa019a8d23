"""A pytest plugin that makes hsmctl's imports as lazy as in the program. It is loaded before `conftest.py`."""

from hsmctl.__main__ import defer_imports

defer_imports()
