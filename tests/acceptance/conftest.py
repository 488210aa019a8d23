import pytest
from support.acceptance.made_up import Time, made_up_trial

from acceptance_run import clean_up, outages, waiting, watch


@pytest.fixture
def time(monkeypatch):
    made_up = Time()
    for module in (clean_up, outages, waiting, watch):
        monkeypatch.setattr(module, "time", made_up)
    return made_up


@pytest.fixture
def trial(tmp_path, time):
    return made_up_trial(tmp_path, time)
