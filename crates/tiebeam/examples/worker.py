import json
import sys

for line in sys.stdin:
    call = json.loads(line)
    try:
        words = call["request"]["text"].split()
        answer = {"id": call["id"], "reply": {"words": len(words)}}
    except Exception as error:
        answer = {"id": call["id"], "error": repr(error)}
    print(json.dumps(answer), flush=True)
