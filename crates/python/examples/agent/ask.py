"""Sends a request to the agent, prints its answer as it comes, and asks for approvals: `python ask.py ada "Refund A-7"`."""

import sys

from agent import Request, support

import tiebeam

with tiebeam.Client() as client:
    handle = client.start(support, Request(customer=sys.argv[1], text=sys.argv[2]))
    for update in handle.follow():
        match update:
            case tiebeam.Notice(value=text):
                print(text, end="", flush=True)
            case tiebeam.Event(value={"tool": name}):
                print(f"[{name}]")
            case tiebeam.Event(value={"needs_approval": cents}):
                handle.signal("approve", input(f"Pay {cents} cents back? [y/n] ") == "y")
    print(f"\nThe answer is: {handle.result()}")
