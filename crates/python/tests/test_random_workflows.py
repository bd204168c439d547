"""Random workflows replay equally in other processes. REPLAY_SEEDS=1000 runs more of them."""

import os
import subprocess
import sys

from conftest import SOURCES, TESTS
from random_app import plan

from tiebeam.testing import Kit

SEEDS = int(os.environ.get("REPLAY_SEEDS", "40"))


class KitWithProcesses(Kit):
    """After each restart, the code runs in a new process with another hash seed."""

    def __init__(self):
        self.processes = []
        super().__init__(None)

    def restart(self, app=None):
        variables = {"PYTHONPATH": str(SOURCES), "PYTHONHASHSEED": str(len(self.processes) + 1)}
        environment = {**os.environ, **variables, "TIEBEAM_CODE_ADDRESS": self._engines.ask("listen")}
        self.processes.append(subprocess.Popen([sys.executable, TESTS / "random_app.py"], env=environment))
        self._engines.ask("restart")

    def _close(self):
        for process in self.processes:
            process.kill()
            process.wait()
        super()._close()


def test_random_workflows_take_the_same_course_in_each_process():
    for first in range(0, SEEDS, 100):
        with KitWithProcesses() as kit:
            handles = [kit.start(plan, seed, id=str(seed)) for seed in range(first, min(first + 100, SEEDS))]
            for seconds in (0.5, 1, 3600):
                kit.skip(seconds)
                kit.restart()

            for handle in handles:
                handle.signal("end")
                assert handle.result() is True, handle.id
