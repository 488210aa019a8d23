"""One token for each file of tests, and a fresh host for each test."""

import pytest
from support.integration.service_world import ServiceWorld


@pytest.fixture(scope="module")
def token(tmp_path_factory):
    world = ServiceWorld(tmp_path_factory.mktemp("services"))
    with world.real.stack:
        world.do("key generate EC --label ca --for ca")
        world.do("key generate RSA --label tls --for tls")
        world.do(f"key selfsign ca --subject CN=CA --ca --out {world.folder}/ca.pem")
        yield world


@pytest.fixture
def world(token, monkeypatch):
    monkeypatch.chdir(token.folder)
    token.reset()
    return token
