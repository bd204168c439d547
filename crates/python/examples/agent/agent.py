"""A support agent that calls a model and its tools in a loop, and asks a person before it pays.

Each call of the model and of a tool is a step. So after a kill, the agent goes on where it was, and asks nothing twice
that was answered already.
"""

from dataclasses import dataclass
from datetime import timedelta

import model
from model import Message, ToolCall

import tiebeam

app = tiebeam.App()

ROUNDS_MAX = 10
PRICES = {"A-7": 4200}

TOOLS = [
    model.tool("find_order", "Return the price of an order in cents.", order="string"),
    model.tool("refund", "Pay cents back to the customer. A person has to approve this.", cents="integer"),
]


@dataclass
class Request:
    customer: str
    text: str


@app.durable(kind="wallet")
@dataclass
class Wallet:
    cents: int = 0

    @tiebeam.call
    def credit(self, cents: int) -> None:
        self.cents += cents

    @tiebeam.read(http=True)
    def balance(self) -> int:
        return self.cents


def ask_model(messages: list[Message]) -> Message:
    """Followers see each piece of the answer as a notice."""
    return model.complete(messages, TOOLS, on_text=tiebeam.current_step().notify)


def find_order(order: str) -> str:
    return f"{PRICES[order]} cents" if order in PRICES else "there is no such order"


async def refund(wf: tiebeam.Wf, customer: str, cents: int) -> str:
    await wf.emit({"needs_approval": cents})
    try:
        is_approved = await wf.receive("approve", bool, within=timedelta(days=3))
    except TimeoutError:
        return "nobody has approved it in time"

    if not is_approved:
        return "declined"
    await wf.actor(Wallet, customer).credit(cents)
    return "paid"


async def use_tool(wf: tiebeam.Wf, customer: str, call: ToolCall) -> str:
    # A model may make up tools and arguments. It gets that back as an answer, and can correct itself.
    match call.name, call.parsed_arguments():
        case "find_order", {"order": str(order)}:
            return await wf.call(find_order, order)
        case "refund", {"cents": int(cents)} if cents > 0:
            return await refund(wf, customer, cents)
    return "there is no such tool with such arguments"


@app.workflow
async def support(wf: tiebeam.Wf, request: Request) -> str:
    messages = [Message("system", "You help the customers of a shop. Use the tools."), Message("user", request.text)]
    for _ in range(ROUNDS_MAX):
        answer = await wf.call(ask_model, messages, retry=tiebeam.Retry(timeout=timedelta(minutes=5)))
        if not answer.tool_calls:
            await wf.emit({"answer": answer.content})
            return answer.content

        messages.append(answer)
        for call in answer.tool_calls:
            await wf.emit({"tool": call.name})
            messages.append(Message("tool", await use_tool(wf, request.customer, call), tool_call_id=call.id))
    raise tiebeam.Abort(f"the model has no answer after {ROUNDS_MAX} rounds")


if __name__ == "__main__":
    app.run()
