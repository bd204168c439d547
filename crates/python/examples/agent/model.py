"""Asks a chat model through OpenAI's API, which Tiebeam, llama.cpp, vLLM and most providers serve."""

import json
import os
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any


@dataclass
class ToolCall:
    id: str = ""
    name: str = ""
    arguments: str = ""

    def parsed_arguments(self) -> Any:
        try:
            return json.loads(self.arguments)
        except ValueError:
            return None


@dataclass
class Message:
    role: str
    content: str = ""
    tool_calls: list[ToolCall] = field(default_factory=list)
    tool_call_id: str | None = None


def tool(name: str, description: str, **types: str) -> dict[str, Any]:
    parameters = {"type": "object", "properties": {key: {"type": type} for key, type in types.items()}, "required": list(types)}
    return {"type": "function", "function": {"name": name, "description": description, "parameters": parameters}}


def complete(messages: list[Message], tools: list[dict[str, Any]], on_text: Callable[[str], None]) -> Message:
    """Return the model's next message. `on_text` gets each piece of its text as it comes."""
    body = {"model": os.environ.get("MODEL", "chat"), "messages": list(map(_to_json, messages)), "tools": tools, "stream": True}
    headers = {"Content-Type": "application/json"}
    if "MODEL_KEY" in os.environ:
        headers["Authorization"] = f"Bearer {os.environ['MODEL_KEY']}"
    request = urllib.request.Request(f"{os.environ['MODEL_URL']}/chat/completions", json.dumps(body).encode(), headers)

    answer = Message("assistant")
    with urllib.request.urlopen(request, timeout=120) as lines:
        for line in lines:
            data = line.removeprefix(b"data:").strip()
            if data == b"[DONE]":
                return answer
            if line.startswith(b"data:"):
                for choice in json.loads(data)["choices"]:
                    _add(answer, choice["delta"], on_text)
    raise ConnectionError("the model's answer has ended early")


def _add(answer: Message, delta: dict[str, Any], on_text: Callable[[str], None]) -> None:
    if text := delta.get("content"):
        answer.content += text
        on_text(text)

    for piece in delta.get("tool_calls") or []:
        if piece["index"] == len(answer.tool_calls):
            answer.tool_calls.append(ToolCall(piece["id"], piece["function"]["name"]))
        answer.tool_calls[piece["index"]].arguments += piece["function"].get("arguments", "")


def _to_json(message: Message) -> dict[str, Any]:
    fields: dict[str, Any] = {"role": message.role, "content": message.content}
    if message.tool_call_id is not None:
        fields["tool_call_id"] = message.tool_call_id
    for call in message.tool_calls:
        function = {"name": call.name, "arguments": call.arguments}
        fields.setdefault("tool_calls", []).append({"id": call.id, "type": "function", "function": function})
    return fields
