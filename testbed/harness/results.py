"""Collects the figures of all rounds, and reports them in the forms of testbed/bench/runner."""

import json
from pathlib import Path
from statistics import median
from typing import NamedTuple

OURS = "tiebeam"
HIGHER_IS_BETTER = ("ops/s", "MB/s")


class Figure(NamedTuple):
    row: str
    unit: str
    value: float


class Results:
    def __init__(self) -> None:
        self.rows: dict[tuple[str, str], dict[str, list[float]]] = {}

    def add(self, who: str, figure: Figure) -> None:
        self.rows.setdefault((figure.row, figure.unit), {}).setdefault(who, []).append(figure.value)

    def table(self) -> str:
        lines = [["row", "unit", "who", "median", "min", "max", "ours / peer"]]
        for (row, unit), columns in self.rows.items():
            for who, values in columns.items():
                label = [row, unit] if who == OURS else ["", ""]
                numbers = [f"{rounded(pick(values)):g}" for pick in (median, min, max)]
                ratio = f"{median(columns[OURS]) / median(values):.2f}" if who != OURS and median(values) else ""
                lines.append([*label, who, *numbers, ratio])
        widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
        lines.insert(1, ["-" * width for width in widths])
        return "\n".join(f"| {' | '.join(map(str.ljust, line, widths))} |" for line in lines)

    def write(self, file: Path, conditions: str) -> None:
        entries = [
            {
                "name": row,
                "value": rounded(median(columns[OURS])),
                "unit": unit,
                "better": "higher" if unit in HIGHER_IS_BETTER else "lower",
                "conditions": conditions,
                "peers": {who: rounded(median(values)) for who, values in columns.items() if who != OURS},
            }
            for (row, unit), columns in self.rows.items()
        ]
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps(entries, indent=2) + "\n")


def rounded(value: float) -> float:
    return float(f"{value:.4g}")
