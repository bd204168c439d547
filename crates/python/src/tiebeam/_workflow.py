"""Names a workflow together with its types."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Awaitable, Callable
from typing import Any, Generic, TypeVar, overload

from tiebeam._hints import annotations_of
from tiebeam.errors import ConfigurationError

In = TypeVar("In")
Out = TypeVar("Out")
Result = TypeVar("Result")


class Workflow(Generic[In, Out]):
    """A workflow that takes an `In` and returns an `Out`.

    `@app.workflow` turns a function into one. `Workflow.code` and `Workflow.definition` name those of other programs.
    """

    def __init__(
        self,
        name: str,
        *,
        function: Callable[..., Awaitable[Out]] | None = None,
        is_definition: bool = False,
        result: Any = Any,
    ) -> None:
        self.name = name
        self.function = function
        self.is_definition = is_definition
        self._result = result

    @overload
    @staticmethod
    def code(name: str, *, result: type[Result]) -> Workflow[Any, Result]: ...
    @overload
    @staticmethod
    def code(name: str, *, result: Any = ...) -> Workflow[Any, Any]: ...
    @staticmethod
    def code(name: str, *, result: Any = Any) -> Workflow[Any, Any]:
        """Name a workflow that another program has as code, in any language."""
        return Workflow(name, result=result)

    @overload
    @staticmethod
    def definition(name: str, *, result: type[Result]) -> Workflow[Any, Result]: ...
    @overload
    @staticmethod
    def definition(name: str, *, result: Any = ...) -> Workflow[Any, Any]: ...
    @staticmethod
    def definition(name: str, *, result: Any = Any) -> Workflow[Any, Any]:
        """Name a deployed definition."""
        return Workflow(name, is_definition=True, result=result)

    @functools.cached_property
    def result_hint(self) -> Any:
        return self._result if self.function is None else annotations_of(self.function).get("return", Any)

    @functools.cached_property
    def input_hints(self) -> tuple[Any, ...]:
        """The type of the input, if the function takes one."""
        if self.function is None:
            return (Any,)

        parameters = list(inspect.signature(self.function).parameters)
        if len(parameters) not in (1, 2):
            raise ConfigurationError(f"workflow {self.name} must take `wf` and at most one input; hint: use a dataclass")
        return tuple(annotations_of(self.function).get(name, Any) for name in parameters[1:])

    def __repr__(self) -> str:
        return f"<Workflow {self.name}>"
