"""Prints figures beside their targets, for the scripts that measure."""

import dataclasses
import os


@dataclasses.dataclass
class Report:
    """Remembers whether a figure was above its target. All targets are multiplied by `scale`."""

    scale: float = 1
    missed: bool = False

    def add(self, what: str, value: float, unit: str, target: float | None = None) -> None:
        verdict = ""
        if target is not None:
            self.missed |= value > target * self.scale
            verdict = f"target {target * self.scale:g}" + (": MISSED" if value > target * self.scale else "")
        print(f"{what:<48}{value:>9.2f} {unit:<11}{verdict}", flush=True)

    def add_speed(self, what: str, value: float, unit: str, target: float) -> None:
        """For a time in a test that shares its machine. The target counts only with JUDGE_SPEED=1, which benchmarks set."""
        is_judged = os.environ.get("JUDGE_SPEED") == "1"
        self.add(what, value, unit, target if is_judged else None)
