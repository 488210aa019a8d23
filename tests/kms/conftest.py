import pytest
from support.kms.kms_world import KmsWorld


@pytest.fixture
def world(tmp_path):
    return KmsWorld(tmp_path)
