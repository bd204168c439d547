"""The application at the beginning of the test."""

from dataclasses import dataclass

from bookings import Carrier, Flight, app, begin_rebooking, finish_rebooking

from tiebeam import Tx, Wf, call


@app.workflow
async def rebook(wf: Wf, flight: Flight) -> int:
    """Returns the number of meals."""
    await begin_rebooking(wf, flight)
    await finish_rebooking(wf, flight)
    return 0


@app.durable(kind="aircraft")
@dataclass
class Aircraft:
    flights: int = 0
    miles: int = 0
    last_number: int = 0
    out_of_order: int = 0

    @call(http=True)
    def fly(self, tx: Tx, flight: Flight) -> None:
        self.flights += 1
        self.miles += flight.miles
        self.out_of_order += flight.number <= self.last_number
        self.last_number = flight.number

        tx.actor(Carrier, flight.carrier).count(flight.number, flight.delay_minutes)
        if flight.is_cancelled:
            tx.start(rebook, flight, id=f"flight-{flight.number}")


if __name__ == "__main__":
    app.run()
