"""Reads the demo's flights, and computes from them what the application must have stored in the end."""

import csv
import itertools
import subprocess
from collections import Counter, defaultdict
from collections.abc import Container
from typing import NamedTuple

from harness.paths import ROOT

FILE = ROOT / "testbed/data/flights.csv.zst"
COUNT = 336_776
MISSING = ("", "NA")

# The fields of each durable actor, by its kind and its key.
Totals = dict[tuple[str, str], Counter[str]]


class Flight(NamedTuple):
    number: int
    aircraft: str
    carrier: str
    origin: str
    destination: str
    miles: int
    delay_minutes: int
    is_cancelled: bool

    @property
    def saga(self) -> str:
        return f"flight-{self.number}"

    @property
    def is_held(self) -> bool:
        return self.is_cancelled and self.number % 5 == 0

    @property
    def is_refused(self) -> bool:
        return self.is_cancelled and self.number % 4 == 0

    @property
    def meals(self) -> int:
        return 1 + self.miles // 1000


def read_flights(count: int) -> list[Flight]:
    lines = subprocess.run(["zstd", "-dc", str(FILE)], check=True, capture_output=True, text=True).stdout.splitlines()
    return [
        Flight(
            number=number,
            aircraft="unknown" if row["tailnum"] in MISSING else row["tailnum"],
            carrier=row["carrier"],
            origin=row["origin"],
            destination=row["dest"],
            miles=int(row["distance"]),
            delay_minutes=0 if row["dep_delay"] in MISSING else int(row["dep_delay"]),
            is_cancelled=row["dep_time"] in MISSING,
        )
        for number, row in enumerate(itertools.islice(csv.DictReader(lines), count), 1)
    ]


def expected_totals(flights: list[Flight], sagas_with_meals: Container[str]) -> Totals:
    """The data doesn't say which sagas have taken the path of version 2, because that depends on the timing."""
    totals: Totals = defaultdict(Counter)
    for flight in flights:
        totals["aircraft", flight.aircraft].update(flights=1, yards=1760 * flight.miles)
        carrier = totals["carrier", flight.carrier]
        carrier.update(flights=1, sum_of_numbers=flight.number, delay_minutes=flight.delay_minutes)
        if not flight.is_cancelled:
            continue

        origin = totals["airport", flight.origin]
        carrier["payments"] += 1
        origin["rooms_reserved"] += 1
        if flight.is_refused:
            carrier["refunds"] += 1
            origin["rooms_released"] += 1
            continue

        carrier["voucher_cents"] += 10 * flight.miles
        totals["airport", flight.destination]["rebookings"] += 1
        if flight.saga in sagas_with_meals:
            origin["meals"] += flight.meals
    return totals
