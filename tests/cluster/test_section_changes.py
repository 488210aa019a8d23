"""A cluster's section of the configuration follows it when it is renamed or deleted."""

import re
import shlex
import shutil
from dataclasses import replace

import pytest
from support.healthy.shaped_world import SECOND_CLUSTER, ShapedWorld
from support.healthy.shapes import Shape
from support.world import CLUSTER

from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.settings.editor import ConfigFile

SECTION = "[context.prod.cluster.orders]  # mine\n# small on purpose\nmin_hsms = 1\n"


def world_with(folder, sections=SECTION, **shape):
    world = ShapedWorld(Shape(**shape), folder)
    world.config.write_text(world.config.read_text() + sections)
    return world


def rename_outside(world, cluster_id, name):
    world.plane.held[cluster_id] = replace(world.plane.held[cluster_id], tags={"Name": name})


def test_renaming_a_cluster_renames_its_section_where_it_stands(tmp_path):
    world = world_with(tmp_path)
    ran = world.run("cluster", "tag", CLUSTER, "Name=billing")
    assert ran.code == ExitCode.OK, ran.err
    assert world.config.read_text().endswith(SECTION.replace("orders", "billing"))
    assert "config set" not in ran.out + ran.err


@pytest.mark.parametrize("words", [("tag", CLUSTER, "team=a"), ("tag", CLUSTER, "Name=billing", "--dry-run")])
def test_the_section_stays_if_the_name_does(tmp_path, words):
    world = world_with(tmp_path)
    assert world.run("cluster", *words).code == ExitCode.OK
    assert world.config.read_text().endswith(SECTION)


@pytest.mark.parametrize(
    "words", [("untag", CLUSTER, "Name"), ("tag", CLUSTER, "Name=taken"), ("tag", CLUSTER, "Name=cluster-x")]
)
def test_the_section_gets_the_id_if_the_new_name_cannot_be_its_own(tmp_path, words):
    world = world_with(tmp_path, f"{SECTION}[context.prod.cluster.taken]\nmin_hsms = 3\n")
    assert world.run("cluster", *words).code == ExitCode.OK
    assert {name: entry.min_hsms for name, entry in world.context.cluster.items()} == {CLUSTER: 1, "taken": 3}


def test_a_section_is_not_given_to_another_cluster_of_the_new_name(tmp_path):
    world = world_with(tmp_path, second_password="battery staple")
    rename_outside(world, SECOND_CLUSTER, "billing")
    world.run("cluster", "tag", CLUSTER, "Name=billing")
    assert world.context.cluster[CLUSTER].min_hsms == 1


def test_a_section_that_another_cluster_uses_is_copied(tmp_path):
    world = world_with(tmp_path)
    world.plane.held[SECOND_CLUSTER] = replace(world.cluster, cluster_id=SECOND_CLUSTER)
    world.run("cluster", "tag", CLUSTER, "Name=billing")
    assert {name: entry.min_hsms for name, entry in world.context.cluster.items()} == {"orders": 1, "billing": 1}


def test_a_read_only_file_does_not_stop_the_renaming(tmp_path):
    world = world_with(tmp_path)
    world.config.chmod(0o400)
    ran = world.run("cluster", "tag", CLUSTER, "Name=billing")
    assert ran.code == ExitCode.OK
    assert "config set cluster.orders.name billing" in ran.out + ran.err


@pytest.mark.parametrize(
    ("sections", "warning"),
    [
        ('[context.prod.cluster.orders]\ncustomer_ca = "{cluster}.crt"\n', "will stand for billing"),
        ("[context.prod.cluster.billing]\nmin_hsms = 1\n", "cluster.billing will apply"),
    ],
)
def test_a_plan_warns_of_other_settings_that_depend_on_the_name(tmp_path, sections, warning):
    assert warning in world_with(tmp_path, sections).run("cluster", "tag", CLUSTER, "Name=billing", "--dry-run").out


@pytest.mark.parametrize("setting", ['passwords.anna = { file = "PLACE" }', 'customer_ca = "PLACE"'])
@pytest.mark.parametrize("words", [("tag", CLUSTER, "Name=billing"), ("untag", CLUSTER, "Name")], ids=["tag", "untag"])
def test_a_renaming_that_loses_a_password_or_the_ca_is_refused_until_it_is_copied(tmp_path, setting, words):
    line = setting.replace("PLACE", f"{tmp_path}/{{cluster}}.txt")
    world = world_with(tmp_path, f"[context.prod.cluster.orders]\n{line}\n")
    assert world.run("cluster", *words, "--dry-run").code == ExitCode.OK
    (tmp_path / "orders.txt").write_text("a-password")
    (tmp_path / "orders.txt").chmod(0o600)
    refused = world.run("cluster", *words)
    assert refused.code == ExitCode.CONFLICT
    assert world.run("cluster", *words, "--dry-run", "--allow-break", "unused").code == ExitCode.OK
    shutil.copy(*re.search(r"first copy (?:file )?(\S+) to (?:file )?(\S+);", refused.err).groups())
    assert world.run("cluster", *words).code == ExitCode.OK


def test_a_section_that_matches_nothing_comes_with_its_fix(tmp_path):
    world = world_with(tmp_path)
    rename_outside(world, CLUSTER, "billing")
    fix = re.search(r"hsmctl (config set cluster\S+ \w+)", world.run("status").err)[1]
    assert world.run(*shlex.split(fix)).code == ExitCode.OK
    assert list(world.context.cluster) == ["billing"]


@pytest.mark.parametrize("saves", [False, True])
def test_deleting_a_cluster_offers_to_remove_its_section(tmp_path, saves):
    world = world_with(tmp_path, parked_by="aws")
    world.plane.stuck = False
    ran = world.run("cluster", "delete", CLUSTER, "--confirm", CLUSTER[-6:], *["--save"] * saves)
    assert ran.code == ExitCode.OK, ran.err
    assert ("orders" in world.context.cluster) is not saves
    assert ("config unset cluster.orders" in ran.out + ran.err) is not saves


@pytest.mark.parametrize(
    "text",
    [
        "[context.prod.cluster.orders]\nmin_hsms = 1\n[context.prod.cluster.orders.passwords]\nann = { fd = 3 }\n",
        "[context.prod]\ncluster.orders.min_hsms = 1\n",
        "[context.prod]\ncluster = { orders = { min_hsms = 1 } }\n",
    ],
)
def test_a_section_is_renamed_however_it_is_written(tmp_path, text):
    file = ConfigFile(tmp_path / "config.toml", text)
    entry = file.contexts()["prod"].cluster["orders"]
    file.set("prod", {"cluster.orders.name": "new.name"})
    assert file.contexts()["prod"].cluster == {"new.name": entry}


@pytest.mark.parametrize(("name", "new_name"), [("orders", "taken"), ("missing", "billing"), ("orders", "NAME")])
def test_a_section_is_not_renamed_over_another_or_from_nothing(tmp_path, name, new_name):
    file = ConfigFile(tmp_path / "config.toml", f"{SECTION}[context.prod.cluster.taken]\n")
    with pytest.raises(UsageError):
        file.set("prod", {f"cluster.{name}.name": new_name})
