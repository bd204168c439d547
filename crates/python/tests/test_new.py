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


def new(directory):
    subprocess.run([os.environ["TIEBEAM_BINARY"], "new", directory], check=True)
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
    variables = {**os.environ, "PYTHONPATH": str(SOURCES)}
    subprocess.run([sys.executable, "-m", "pytest"], cwd=new(tmp_path / "shop"), env=variables, check=True)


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
