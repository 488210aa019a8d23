"""pyproject.toml declares every package that hsmctl imports, and each has a pin and an oldest release."""

import re
import tomllib
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[1]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
EXTRAS = PROJECT["optional-dependencies"]
REQUIREMENTS = [
    Requirement(line) for line in (*PROJECT["dependencies"], *EXTRAS["lab"], *EXTRAS["report"], *EXTRAS["cbom"])
]


def test_every_imported_package_is_declared():
    source = "\n".join(path.read_text() for area in ("hsmctl", "screens") for path in (ROOT / area).rglob("*.py"))
    modules = set(re.findall(r"(?m)^ *(?:import|from(?= \S+ import)) (?!hsmctl|mypy_boto3)(\w+)", source))
    distributions = packages_distributions()
    imported = {canonicalize_name(name) for module in modules for name in distributions.get(module, ())}
    assert "rich" in imported
    assert imported <= {requirement.name for requirement in REQUIREMENTS}


@pytest.mark.parametrize("requirement", REQUIREMENTS, ids=lambda requirement: requirement.name)
def test_a_dependency_has_a_lower_bound_and_an_allowed_pin(requirement):
    pins = dict(line.split("==") for line in (ROOT / "scripts" / "constraints.txt").read_text().splitlines())
    pins = {canonicalize_name(name): version for name, version in pins.items()}
    assert ">=" in str(requirement.specifier)
    assert pins[requirement.name] in requirement.specifier
