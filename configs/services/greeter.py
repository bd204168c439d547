"""Answers calls, one line of JSON each, until its input ends."""

import json
import os
import sys

greeting, instance = os.environ["GREETING"], os.environ["TIEBEAM_INSTANCE"]
print("ready", file=sys.stderr)
for line in sys.stdin:
    call = json.loads(line)
    try:
        answer = {"reply": f"{greeting}, {call['request']['name']}! This is instance {instance}."}
    except (KeyError, TypeError):
        answer = {"error": "the request needs a name"}
    print(json.dumps({"id": call["id"], **answer}), flush=True)
