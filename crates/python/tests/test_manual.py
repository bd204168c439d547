"""The code in the manual runs as it is written."""

import re
import subprocess
import sys

from conftest import SOURCES, TESTS

import tiebeam

DOCS = TESTS.parents[2] / "docs"


def blocks(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```", (DOCS / page).read_text(), re.DOTALL | re.MULTILINE)


def python(node, folder, *arguments):
    environment = {**node.environment, "PYTHONPATH": str(SOURCES), "TIEBEAM_BINARY": node.binary}
    done = subprocess.run([sys.executable, *arguments], cwd=folder, env=environment, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_tutorial(node, tmp_path):
    for block in blocks("first-python-program.md", "python"):
        with (tmp_path / block.split()[1]).open("a") as file:
            file.write(block)
    assert "1 passed" in python(node, tmp_path, "-m", "pytest")

    _, book, pay, _ = blocks("first-python-program.md", "sh")
    environment = {**node.environment, "BINARY": node.binary}
    for commands in (book, pay):
        with node.connect(tmp_path / "tickets.py"):
            subprocess.run(["sh", "-ec", 'tiebeam() { "$BINARY" "$@"; }\n' + commands], env=environment, check=True)

    with node.connect(tmp_path / "tickets.py"), tiebeam.Client(node.url) as client:
        assert client.workflow(tiebeam.Workflow.code("book"), "ada").result(60) == "jazz/7"
        assert python(node, tmp_path, "website.py") == "jazz/8 [7, 8]\n"


def test_guide(node, tmp_path):
    source = "\n\n".join(blocks("guides/python.md", "python")).replace('kind="account"', 'kind="guide-account"')
    (tmp_path / "shop.py").write_text(source + '\n\nif __name__ == "__main__":\n    app.run()\n')
    assert "1 passed" in python(node, tmp_path, "-m", "pytest", "shop.py")

    node.run("topic", "create", "orders")
    node.run("queue", "create", "orders", "packing")
    with node.connect(tmp_path / "shop.py"):
        assert python(node, tmp_path, "-c", "import shop, tiebeam; shop.handle_request(tiebeam.Client())") == "20400\n"
