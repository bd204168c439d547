"""The process with the engines of a kit."""

from __future__ import annotations

import os
import shutil
import subprocess
import sysconfig
from typing import Any

from tiebeam._json import dumps, loads
from tiebeam.errors import ConfigurationError, Refused, TiebeamError


class KitError(TiebeamError):
    """A command of a kit has failed, or waits for something that will never happen."""


class Engines:
    def __init__(self) -> None:
        self._process = subprocess.Popen([_find_command(), "test-kit"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def ask(self, command: str, /, **fields: Any) -> Any:
        assert self._process.stdin is not None and self._process.stdout is not None
        self._process.stdin.write(dumps({command: fields}) + b"\n")
        self._process.stdin.flush()

        line = self._process.stdout.readline()
        if not line:
            raise KitError(f"`tiebeam test-kit` has ended with status {self._process.wait()}; hint: is the command older than the package?")

        answer = loads(line)
        if "refused" in answer:
            raise Refused(answer["refused"])
        if "error" in answer:
            raise KitError(answer["error"])
        return answer["reply"]

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()


def _find_command() -> str:
    """Prefer the command that was installed with this package."""
    path = os.pathsep.join([sysconfig.get_path("scripts"), os.environ.get("PATH", "")])
    command = os.environ.get("TIEBEAM_BINARY") or shutil.which("tiebeam", path=path)
    if command is None:
        raise ConfigurationError("tests need the command tiebeam; hint: pip install 'tiebeam[dev]', or set TIEBEAM_BINARY")
    return command
