"""The bootstrap program that starts the token agent on a client host, where hsmctl is not installed.

`token/io/remote_agent.py` runs `BOOT` over SSH. It reads a line of JSON that lists the names and sizes of some modules,
loads their source code from standard input into memory, and calls `main` of the last one.
"""

BOOT = """
import json, sys, types
stdin = sys.stdin.buffer
header = json.loads(stdin.readline())
for name, size in header["sources"]:
    module = sys.modules[name] = types.ModuleType(name)
    exec(compile(stdin.read(size), name, "exec"), module.__dict__)
module.main(header, stdin.read)
"""
"""The program for `python3 -c`, the same for every host, module and user."""
PYTHONS = ("python3", "python3.15", "python3.14", "python3.13", "python3.12", "python3.11", "python3.10", "python3.9")
"""The Pythons that are tried, unless the client's settings name one."""
