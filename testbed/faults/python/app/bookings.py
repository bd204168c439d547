"""The durable actors and the steps that both versions of the application have."""

from dataclasses import dataclass

from tiebeam import App, Refused, Wf, call, current_step, read

app = App()


@dataclass
class Flight:
    number: int
    carrier: str
    origin: str
    destination: str
    miles: int
    delay_minutes: int
    is_cancelled: bool
    is_held: bool
    """Whether its saga waits for the signal `release`, so that it outlasts the faults and its version."""


@app.durable(kind="carrier")
@dataclass
class Carrier:
    flights: int = 0
    sum_of_numbers: int = 0
    delay_minutes: int = 0
    payments: int = 0
    refunds: int = 0
    voucher_cents: int = 0

    @call
    def count(self, number: int, delay_minutes: int) -> None:
        self.flights += 1
        self.sum_of_numbers += number
        self.delay_minutes += delay_minutes

    @call
    def pay(self, cents: int) -> None:
        self.payments += 1
        self.voucher_cents += cents

    @call
    def refund(self, cents: int) -> None:
        self.refunds += 1
        self.voucher_cents -= cents

    @read(http=True)
    def totals(self) -> dict[str, int]:
        return vars(self)


@app.durable(kind="airport")
@dataclass
class Airport:
    rooms_reserved: int = 0
    rooms_released: int = 0
    rebookings: int = 0
    meals: int = 0

    @call
    def reserve_room(self) -> None:
        self.rooms_reserved += 1

    @call
    def release_room(self) -> None:
        self.rooms_released += 1

    @call
    def add_meals(self, count: int) -> None:
        self.meals += count

    @call
    def rebook(self, number: int) -> None:
        # A refusal must drop this change.
        self.rebookings += 1
        if number % 4 == 0:
            raise Refused("no seats are left")

    @read(http=True)
    def totals(self) -> dict[str, int]:
        return vars(self)


def price_voucher(flight: Flight) -> int:
    if flight.number % 7 == 0 and current_step().attempt == 1:
        raise ConnectionError("the price list doesn't answer")
    return 10 * flight.miles


async def begin_rebooking(wf: Wf, flight: Flight) -> None:
    cents = await wf.call(price_voucher, flight)
    await wf.actor(Carrier, flight.carrier, undo=lambda carrier: carrier.refund(cents)).pay(cents)
    await wf.actor(Airport, flight.origin, undo=lambda airport: airport.release_room()).reserve_room()


async def finish_rebooking(wf: Wf, flight: Flight) -> None:
    if flight.is_held:
        await wf.set_attribute("held", "yes")
        await wf.receive("release")
    await wf.actor(Airport, flight.destination).rebook(flight.number)
