"""Describes exceptions and places for histories, where the beginning of a text is all that is kept."""

from __future__ import annotations

import asyncio
import os
import traceback
from types import FrameType

_MESSAGE_CHARACTERS_MAX = 500
_FRAMES_MAX = 20
_CAUSES_MAX = 3

_MACHINERY = (os.path.dirname(__file__) + os.sep, os.path.dirname(asyncio.__file__) + os.sep)


def describe(error: BaseException, causes_left: int = _CAUSES_MAX) -> str:
    """Return the exception, and then its frames from the innermost on."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]

    message = traceback.format_exception_only(error)[-1].strip() if isinstance(error, SyntaxError) else _message(error)
    lines = [message[:_MESSAGE_CHARACTERS_MAX]]
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if not frame.filename.startswith(_MACHINERY)]
    for frame in reversed(frames[-_FRAMES_MAX:]):
        lines.append(f'  File "{_shortened(frame.filename)}", line {frame.lineno}, in {frame.name}')
        if frame.line:
            lines.append(f"    {frame.line}")

    if error.__cause__ is not None and causes_left:
        lines.append(f"caused by {describe(error.__cause__, causes_left - 1)}")
    return "\n".join(lines)


def place_of(frame: FrameType | None) -> str:
    """Return the file and the line of the nearest frame with users' code, such as `app.py:12`."""
    while frame is not None and frame.f_code.co_filename.startswith((*_MACHINERY, "<string>")):
        frame = frame.f_back
    if frame is None:
        return "an unknown place"
    return f"{frame.f_code.co_filename.rpartition(os.sep)[2]}:{frame.f_lineno}"


def _message(error: BaseException) -> str:
    try:
        text = str(error)
    except Exception:
        text = ""
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


def _shortened(path: str) -> str:
    """Keep the file and its folder. The folder of a deployment differs from node to node."""
    try:
        relative = os.path.relpath(path)
    except (OSError, ValueError):
        relative = os.pardir
    return os.sep.join(path.split(os.sep)[-2:]) if relative.startswith(os.pardir) else relative
