"""SoftHSM in this process. It is loaded once, because C_Initialize applies to the whole process."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.token.agent_conversation import VERSION, Asking
from support.token.softhsm_token import MODULE, PASSWORD, USER, make_token

from hsmctl.agent.conversation import Conversation
from hsmctl.agent.inventory import Module
from hsmctl.agent.operations import OPERATIONS
from hsmctl.lab.hsm import softhsm


@pytest.fixture(scope="session")
def tokens(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A SoftHSM folder with the tokens `replica` and `other`, and `original` and `clone`, which share a token key."""
    folder = make_token(tmp_path_factory.mktemp("softhsm"), "replica", "other").parent / "tokens"
    for label, serial in (("original", "a" * 16), ("clone", "b" * 16)):
        made = softhsm.token_object(label=label, serial=serial, token_key=bytes(32), pin=f"{USER}:{PASSWORD}")
        softhsm.make_token(folder / label, made)
    return folder


@pytest.fixture(scope="session")
def module(tokens: Path) -> Iterator[Module]:
    """The SoftHSM module on that folder."""
    configuration = tokens.parent / "softhsm2.conf"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SOFTHSM2_CONF", str(configuration))
        module = Module(MODULE)
        module.initialize()
    yield module
    module.finalize()


@pytest.fixture
def asking(module: Module) -> Iterator[Asking]:
    asking = Asking(Conversation(module, version=VERSION, operations=OPERATIONS)).log_in()
    yield asking
    asking.conversation.close()


@pytest.fixture
def stranger(module: Module) -> Iterator[Asking]:
    asking = Asking(Conversation(module, version=VERSION, operations=OPERATIONS))
    yield asking
    asking.conversation.close()
