"""What the step that copies a key checks on real tokens, after the plan has passed."""

from dataclasses import replace

import pytest
from support.changes.meanwhile import happen, interrupt, race
from support.changes.scenes import COPY, ON_ALPHA, ON_BETA, RealTokens, Scene, real, run

pytest_plugins = ["support.changes.fixtures"]


@pytest.mark.extended
@pytest.mark.usefixtures("_real_tokens")
def test_a_copy_gets_no_name_that_was_just_taken(tmp_path):
    with Scene("", (f"{ON_ALPHA} --id 01",), real).set_up(tmp_path / "world") as world:
        ran = race(world, f"{COPY} --allow-duplicate --confirm beta", "copy-key", f"{ON_BETA} --id 01")
    assert "has an object with the same class, id and label" in ran.err
    assert len(RealTokens.held["beta"].inventory().keys) == 1


@pytest.mark.extended
@pytest.mark.usefixtures("_real_tokens")
def test_a_copy_that_answers_a_challenge_differently_is_deleted(tmp_path, monkeypatch):
    beta = RealTokens.held["beta"]
    prove = beta.prove
    with Scene("", (ON_ALPHA,), real).set_up(tmp_path / "world") as world:
        monkeypatch.setattr(beta, "prove", lambda nonce, *keys, **how: prove(bytes(len(nonce)), *keys, **how))
        ran = run(world, f"{COPY} --confirm beta")
    assert "the copy has another key value" in ran.err
    assert not beta.inventory().keys


@pytest.mark.extended
@pytest.mark.usefixtures("_real_tokens")
def test_a_plan_of_an_earlier_release_copies_no_key_of_an_hsm_to_a_software_token(tmp_path, monkeypatch):
    alpha = RealTokens.held["alpha"].objects
    facts = replace(alpha.describe(), manufacturer="Thales", model="Luna", library="Thales")
    with Scene("", (ON_ALPHA,), real).set_up(tmp_path / "world") as world:
        resume = interrupt(world, f"{COPY} --confirm beta")
        record = world.journal.written[-1]
        record["plan"] = replace(record["plan"], preconditions=())  # they name the serial numbers too
        (step,) = record["plan"].steps
        del step.inputs["from_token"], step.inputs["to_token"]
        monkeypatch.setattr(alpha, "describe", lambda: facts)
        ran = run(world, resume)
    assert "keys of an HSM are not copied to software tokens" in ran.err, ran.err
    assert not RealTokens.held["beta"].inventory().keys


@pytest.mark.extended
@pytest.mark.usefixtures("_real_tokens")
def test_a_copied_public_key_keeps_no_right_that_the_target_has_added(tmp_path, monkeypatch):
    beta = RealTokens.held["beta"].objects
    create = beta.create
    generate = "key generate ec --label data --for sign --extractable --on alpha"
    with Scene("", (generate,), real).set_up(tmp_path / "world") as world:
        monkeypatch.setattr(beta, "create", lambda template: create({**template, "wrap": True}))
        happen(world, f"{COPY} --confirm beta")
    assert ["wrap" in key.attributes for key in beta.find({"label": b"data"})] == [False, False]
