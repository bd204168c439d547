"""`python -m tiebeam replay shop:app` checks new code against the unfinished workflows of a cluster."""

from __future__ import annotations

import argparse
import pkgutil
import sys

from tiebeam._app import App
from tiebeam.errors import TiebeamError


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tiebeam", description=__doc__)
    parser.add_argument("command", choices=["replay"])
    parser.add_argument("app", help="the module and the variable with the App, such as shop:app")
    arguments = parser.parse_args()

    try:
        app = pkgutil.resolve_name(arguments.app)
    except (ImportError, AttributeError, ValueError) as error:
        parser.error(f"{arguments.app} can't be imported: {error}")
    if not isinstance(app, App):
        parser.error(f"{arguments.app} is no App")

    try:
        report = app.replay()
    except TiebeamError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1

    for label, mismatches in [("would get stuck", report.would_get_stuck), ("is stuck already", report.stuck_already)]:
        for mismatch in mismatches:
            print(f"{mismatch.id!r} of {mismatch.workflow} {label}: {mismatch.reason}")
    for workflow, count in report.without_code.items():
        print(f"{count} instances of {workflow} were not replayed, since this program lacks it")
    print(f"{report.replayed} instances replayed, {len(report.would_get_stuck)} would get stuck")
    return 1 if report.would_get_stuck else 0


if __name__ == "__main__":
    sys.exit(main())
