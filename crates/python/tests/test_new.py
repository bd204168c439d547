"""Runs the application that `tiebeam new` writes."""

import os
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest
from conftest import SOURCES, Node, wait_until

LONGEST_NAME = "a" * 40


def new(directory, **variables):
    subprocess.run([os.environ["TIEBEAM_BINARY"], "new", directory], env={**os.environ, **variables}, check=True)
    return directory


@pytest.fixture
def installed_node(tmp_path, monkeypatch):
    """A node whose command and package are in a virtual environment that isn't on the PATH."""
    environment = tmp_path / "environment"
    venv.create(environment, symlinks=True)
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(environment)}))
    (packages / "tiebeam").symlink_to(SOURCES / "tiebeam")
    (packages / "tiebeam-0.dist-info").mkdir()

    # The command would see through a symbolic link.
    command = shutil.copy(os.environ["TIEBEAM_BINARY"], environment / "bin/tiebeam")
    monkeypatch.setenv("TIEBEAM_BINARY", str(command))

    node = Node(tmp_path)
    try:
        node.wait_until_ready()
        yield node
    finally:
        node.stop()
        shutil.rmtree(environment)


def test_application_passes_its_own_tests(tmp_path):
    variables = {"PYTHONPATH": str(SOURCES), "PATH": str(Path(sys.executable).parent)}
    directory = new(tmp_path / "shop", **variables)
    assert (directory / "app.py").exists()
    subprocess.run([sys.executable, "-m", "pytest"], cwd=directory, env={**os.environ, **variables}, check=True)


def test_machine_without_the_package_gets_an_application_that_needs_none(tmp_path):
    directory = new(tmp_path / "shop", PATH=str(tmp_path))
    assert (directory / "order.asl.yaml").exists()
    assert not (directory / "app.py").exists()


def test_apply_shows_why_the_program_for_a_route_does_not_start(installed_node, tmp_path):
    directory = new(tmp_path / "shop")
    (directory / "app.py").write_text("import missing_package\n")

    done = installed_node.try_run("apply", directory)
    assert done.returncode != 0
    assert "No module named 'missing_package'" in done.stderr
    assert "routes/shop-orders may need the code of shop" in done.stderr


def test_two_applications_share_a_new_cluster(installed_node, tmp_path):
    node = installed_node
    counts = {"shop": 3, LONGEST_NAME: 5}
    for name, count in counts.items():
        node.run("apply", new(tmp_path / name))
        node.run("topic", "produce", f"{name}-orders", input=f'{{"item": "pear", "count": {count}}}\n')

    wait_until("both orders", lambda: [instance["status"] for instance in node.json("workflow", "list")] == ["completed"] * 2)
    for name, count in counts.items():
        assert node.json("durable", "call", f"{name}-sales", "pear", "total") == [count]
        node.run("diff", tmp_path / name)
