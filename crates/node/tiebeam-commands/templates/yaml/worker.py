"""Prices orders. It reads a call from each line of its input, and prints an answer with the same id."""

import json
import os
import sys

PRICES_CENTS = {"apple": 80, "pear": 120}


def price(item: str, count: int) -> int:
    """Returns the price of an order in cents."""
    if item not in PRICES_CENTS:
        raise ValueError(f"{item} is not for sale")
    if not isinstance(count, int) or count < 1:
        raise ValueError(f"{count!r} is not a positive count")
    return PRICES_CENTS[item] * count


def main() -> None:
    currency = os.environ["CURRENCY"]
    for line in sys.stdin:
        call = json.loads(line)
        order = call["request"]
        answer = {"id": call["id"]}
        try:
            answer["reply"] = {"cents": price(order["item"], order["count"]), "currency": currency}
        except (KeyError, TypeError, ValueError) as error:
            answer["error"] = f"invalid order: {error}"
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
