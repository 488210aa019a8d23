"""Settings of all tests."""

from __future__ import annotations

from hypothesis import HealthCheck, settings

settings.register_profile("hsmctl", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("hsmctl")


def pytest_make_parametrize_id(val, argname):
    """Name binary data by its parameter: generated keys differ between processes, whose test ids must agree."""
    return argname if isinstance(val, bytes) else None
