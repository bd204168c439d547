"""Runs the command `tiebeam`."""

import dataclasses
import shlex
import subprocess
import sys
from collections.abc import Sequence

from harness.waiting import PATIENCE_S


@dataclasses.dataclass(frozen=True)
class Command:
    """A program, and the options that follow the arguments of each call, such as `--node ADDRESS`."""

    program: str
    options: Sequence[str] = ()
    timeout_s: float | None = PATIENCE_S

    def line(self, *arguments: str) -> list[str]:
        """Returns the command line, for a suite that starts the process itself."""
        # The words after `--` are for another program.
        end = arguments.index("--") if "--" in arguments else len(arguments)
        return [self.program, *arguments[:end], *self.options, *arguments[end:]]

    def run(self, *arguments: str, stdin: str = "") -> str:
        """Returns the standard output, and ends the suite if the command fails."""
        result = self._execute(arguments, stdin, subprocess.PIPE)
        if result.returncode != 0:
            sys.exit(f"wrong: status {result.returncode}: {shlex.join(result.args)}\n{result.stdout}{result.stderr}")
        return result.stdout

    def attempt(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command that may fail. The result's `stdout` has its errors too."""
        return self._execute(arguments, stdin, subprocess.STDOUT)

    def _execute(self, arguments: Sequence[str], stdin: str, stderr: int) -> subprocess.CompletedProcess[str]:
        line = self.line(*arguments)
        try:
            return subprocess.run(line, input=stdin, stdout=subprocess.PIPE, stderr=stderr, text=True, timeout=self.timeout_s)
        except subprocess.TimeoutExpired as error:
            printed = (error.stdout or b"") + (error.stderr or b"")
            sys.exit(f"wrong: not within {self.timeout_s} s: {shlex.join(line)}\n{printed.decode(errors='replace')}")
