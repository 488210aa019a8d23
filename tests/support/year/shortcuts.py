"""Spares a year's many thousand commands the parsing of bytes that an earlier one has parsed, and the opening of files.

Every command still reads and writes the stored state. The days that CI runs take none of these shortcuts.
"""

import sqlite3
import sys
import threading
from bisect import bisect_left, bisect_right
from contextlib import ExitStack, contextmanager
from copy import copy
from functools import cache, lru_cache
from pathlib import Path
from types import SimpleNamespace

import pytest

from hsmctl.state import shared_history, shared_summary
from hsmctl.state.io import history_file, state_copy
from hsmctl.state.rules.check_file import parse_check
from hsmctl.state.rules.memory_file import unpack_memory
from hsmctl.state.rules.summary_file import unpack_summary

_parse_check = lru_cache(maxsize=2048)(parse_check)
_unpack_memory = lru_cache(maxsize=32)(unpack_memory)
_first_chain = lru_cache(maxsize=8)(unpack_summary)


def _unpack_summary(content, restore):
    """A command extends its chain, so it gets one of its own."""
    chain = _first_chain(content, restore)
    if chain is None:
        return None
    chain = _with_own_containers(chain)
    chain.summarizer = _with_own_containers(chain.summarizer)
    return chain


def _with_own_containers(original):
    twin = copy(original)
    for name, members in vars(original).items():
        if isinstance(members, dict):
            own = {key: member.copy() if type(member) in (dict, list) else member for key, member in members.items()}
            setattr(twin, name, own)
    return twin


class _LastingConnection(sqlite3.Connection):
    def close(self):
        self.rollback()


@contextmanager
def _lasting_connections():
    """Yield a `connect` that opens each file once for the main thread, and close those connections in the end."""
    with ExitStack() as stack:

        @cache
        def lasting_connection(path, _inode, **options):
            connection = sqlite3.connect(path, factory=_LastingConnection, **options)
            stack.callback(sqlite3.Connection.close, connection)
            return connection

        def connect(path, **options):
            if isinstance(path, Path) and threading.current_thread() is threading.main_thread():
                return lasting_connection(path, path.stat().st_ino, **options)
            return sqlite3.connect(path, **options)

        yield connect


def _indexed_versions(objects):
    """In a year, the bucket always answers and loses no object."""
    keys = []

    def versions(folder, after=""):
        nonlocal keys
        if len(keys) != len(objects):
            keys = sorted(objects)
        first = max(bisect_left(keys, folder), bisect_right(keys, after))
        return {key: objects[key][1] for key in keys[first : bisect_left(keys, folder + chr(sys.maxunicode))]}

    return versions


@contextmanager
def shortcuts(bucket):
    with pytest.MonkeyPatch.context() as patch, _lasting_connections() as connect:
        patch.setattr(bucket, "versions", _indexed_versions(bucket.objects))
        patch.setattr(shared_summary, "unpack_summary", _unpack_summary)
        patch.setattr(shared_history, "parse_check", _parse_check)
        for module in (shared_history, history_file):
            patch.setattr(module, "unpack_memory", _unpack_memory)
        for module in (state_copy, history_file):
            patch.setattr(module, "sqlite3", SimpleNamespace(connect=connect, Error=sqlite3.Error))
        yield
