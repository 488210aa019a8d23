"""Settings of all tests."""

from __future__ import annotations

import gc

from hypothesis import HealthCheck, settings

settings.register_profile("hsmctl", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("hsmctl")
gc.set_threshold(50_000, 20, 20)  # thousands of tests stay in memory, which makes full collections slow


def pytest_collection_finish():
    gc.freeze()


def pytest_make_parametrize_id(val, argname):
    """Name binary data by its parameter: generated keys differ between processes, whose test ids must agree."""
    return argname if isinstance(val, bytes) else None
