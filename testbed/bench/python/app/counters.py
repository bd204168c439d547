"""The deployed program: a workflow of five steps, and a durable actor."""

from dataclasses import dataclass

from tiebeam import App, Wf, call

app = App()


async def increment(number: int) -> int:
    return number + 1


@app.workflow
async def steps5(wf: Wf, number: int) -> int:
    for _ in range(5):
        number = await wf.call(increment, number)
    return number


@app.durable(kind="counter")
@dataclass
class Counter:
    total: int = 0

    @call(http=True)
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total


if __name__ == "__main__":
    app.run()
