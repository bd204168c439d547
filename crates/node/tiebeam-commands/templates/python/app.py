"""A workflow leads each order through its payment and approval, and a durable actor counts the sales of each item."""

import logging
from dataclasses import dataclass
from datetime import timedelta

from tiebeam import Abort, App, Permanent, Wf, call, current_step, read

PRICES_CENTS = {"apple": 80, "pear": 120}
LARGE_ORDER_CENTS = 10_000

app = App()
log = logging.getLogger("{{name}}")


@dataclass
class Order:
    item: str
    count: int


@app.durable(kind="{{name}}-sales")
@dataclass
class Sales:
    """The sales of one item. The cluster stores the fields with each call."""

    count: int = 0

    @call
    def add(self, count: int) -> None:
        self.count += count

    @read(http=True)
    def total(self) -> int:
        return self.count


@app.workflow(name="{{name}}-order")
async def handle_order(wf: Wf, order: Order) -> int:
    """Return the price in cents. After a crash, the function continues with the recorded results of its steps."""
    cents = await wf.call(price, order)
    await wf.call(charge, cents, undo=refund)

    if cents > LARGE_ORDER_CENTS:
        try:
            await wf.receive("approve", str, within=timedelta(days=1))
        except TimeoutError:
            raise Abort("nobody approved the order") from None

    await wf.actor(Sales, order.item).add(order.count)
    return cents


def price(order: Order) -> int:
    """A step is retried after any exception but `Permanent`."""
    if order.item not in PRICES_CENTS:
        raise Permanent(f"{order.item} is not for sale")
    if order.count < 1:
        raise Permanent(f"{order.count} is not a positive count")
    return PRICES_CENTS[order.item] * order.count


def charge(cents: int) -> None:
    """Call your payment provider here. A step may run twice, so pass on its key as the idempotency key."""
    log.info("charging %d cents as payment %s", cents, current_step().key)


def refund(cents: int) -> None:
    """Undo `charge`, if the workflow fails or is cancelled after it."""
    log.info("refunding %d cents of payment %s", cents, current_step().undone_key)


if __name__ == "__main__":
    app.run()
