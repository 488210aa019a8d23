"""A closed token agent is ended by a thread, which warns if it has to kill the agent."""

import threading


def join_reapers() -> None:
    for thread in threading.enumerate():
        if thread.name.startswith("reap ") and thread.is_alive():
            thread.join()
