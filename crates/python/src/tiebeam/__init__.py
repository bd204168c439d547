"""Durable actors and workflows that survive their process, on a Tiebeam cluster.

`App` collects the code of a program, `Client` and `AsyncClient` use it from outside, and `tiebeam.testing` tests it.
"""

from tiebeam._actors.tx import Tx
from tiebeam._app import App, ReplayMismatch, ReplayReport
from tiebeam._kind import call, fold, read
from tiebeam._version import __version__
from tiebeam._workflow import Workflow
from tiebeam._workflows.step import Retry, Step, current_step
from tiebeam._workflows.wf import Wf
from tiebeam.client import AsyncClient, Client, Conflict, Event, Notice, Record, Reset
from tiebeam.errors import (
    Abort,
    ConfigurationError,
    Permanent,
    Refused,
    RequestError,
    StepFailed,
    TiebeamError,
    Unavailable,
    UnfitValue,
    WorkflowFailed,
)

__all__ = [
    "Abort",
    "App",
    "AsyncClient",
    "Client",
    "ConfigurationError",
    "Conflict",
    "Event",
    "Notice",
    "Permanent",
    "Record",
    "Refused",
    "ReplayMismatch",
    "ReplayReport",
    "RequestError",
    "Reset",
    "Retry",
    "Step",
    "StepFailed",
    "TiebeamError",
    "Tx",
    "Unavailable",
    "UnfitValue",
    "Wf",
    "Workflow",
    "WorkflowFailed",
    "__version__",
    "call",
    "current_step",
    "fold",
    "read",
]
