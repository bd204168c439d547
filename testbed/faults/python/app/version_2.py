"""The application after its update: an aircraft counts yards instead of miles, and a saga also orders meals."""

from dataclasses import dataclass
from typing import Any

from bookings import Airport, Carrier, Flight, app, begin_rebooking, finish_rebooking

from tiebeam import Tx, Wf, call, read

YARDS_PER_MILE = 1760


async def count_meals(flight: Flight) -> int:
    return 1 + flight.miles // 1000


@app.workflow
async def rebook(wf: Wf, flight: Flight) -> int:
    """Returns the number of meals."""
    await begin_rebooking(wf, flight)

    meals = 0
    if wf.patched("meals"):
        meals = await wf.call(count_meals, flight)
        await wf.actor(Airport, flight.origin, undo=lambda airport: airport.add_meals(-meals)).add_meals(meals)

    await finish_rebooking(wf, flight)
    return meals


def miles_to_yards(version: int, state: dict[str, Any]) -> dict[str, Any]:
    state["yards"] = state.pop("miles") * YARDS_PER_MILE
    return state


@app.durable(kind="aircraft", version=2, migrate=miles_to_yards)
@dataclass
class Aircraft:
    flights: int = 0
    yards: int = 0
    last_number: int = 0
    out_of_order: int = 0

    @call(http=True)
    def fly(self, tx: Tx, flight: Flight) -> None:
        self.flights += 1
        self.yards += flight.miles * YARDS_PER_MILE
        self.out_of_order += flight.number <= self.last_number
        self.last_number = flight.number

        tx.actor(Carrier, flight.carrier).count(flight.number, flight.delay_minutes)
        if flight.is_cancelled:
            tx.start(rebook, flight, id=f"flight-{flight.number}")

    @read(http=True)
    def totals(self) -> dict[str, int]:
        return {"flights": self.flights, "yards": self.yards, "out_of_order": self.out_of_order}


if __name__ == "__main__":
    app.run()
