"""The program that the tests of the clients call."""

from dataclasses import dataclass

import tiebeam

app = tiebeam.App()


@dataclass
class Credited:
    cents: int


@dataclass
class Claim:
    customer: str
    cents: int


@app.durable(kind="client-account", events=Credited)
@dataclass
class Account:
    cents: int = 0

    @tiebeam.call(http=True)
    def credit(self, tx: tiebeam.Tx, cents: int) -> int:
        if cents < 0:
            raise tiebeam.Refused("negative")
        self.cents += cents
        tx.emit(Credited(cents))
        return self.cents

    @tiebeam.call(http=True)
    def announce(self, tx: tiebeam.Tx, text: str) -> None:
        tx.notify(text)


@app.workflow
async def client_refund(wf: tiebeam.Wf, claim: Claim) -> Claim:
    await wf.answer("claim", claim)
    await wf.emit("waiting")
    cents = await wf.receive("approve", int)
    await wf.emit("approved")
    return Claim(claim.customer, cents)


if __name__ == "__main__":
    app.run()
