"""The steps of which a program consists, and their text, which has one step in each line.

Any part of a program is a program too, because a step that makes no sense at its turn is left out. Queues are named
q0, q1 and q2, and exchanges x0, x1 and x2. The channels 1 and 2 share a connection, and so do 3 and 4.
Channel 5 is that of a tool, which has a connection of its own.
"""
import ast
import dataclasses
import json
from typing import Any, Sequence

QUEUES, EXCHANGES, CHANNELS = ("q0", "q1", "q2"), ("x0", "x1", "x2"), (1, 2, 3, 4)
TOOL_CHANNEL = 5
Table = dict[str, Any]


def connection_of(channel: int) -> int:
    return (channel - 1) // 2


def default_of(field: dataclasses.Field[Any]) -> Any:
    return field.default if field.default_factory is dataclasses.MISSING else field.default_factory()


@dataclasses.dataclass(frozen=True)
class Step:
    channel: int = dataclasses.field(default=1, kw_only=True)

    def __str__(self) -> str:
        fields = sorted(dataclasses.fields(self), key=lambda field: field.name == "channel")
        parts = [("" if default_of(field) is dataclasses.MISSING else field.name + "=") + repr(value)
                 for field in fields if (value := getattr(self, field.name)) != default_of(field)]
        return f"{type(self).__name__}({', '.join(parts)})"


@dataclasses.dataclass(frozen=True)
class Queue(Step):
    name: str
    arguments: Table = dataclasses.field(default_factory=dict)
    auto_delete: bool = False


@dataclasses.dataclass(frozen=True)
class Exchange(Step):
    name: str
    kind: str = "fanout"
    arguments: Table = dataclasses.field(default_factory=dict)
    auto_delete: bool = False


@dataclasses.dataclass(frozen=True)
class Bind(Step):
    """The target is a queue or an exchange."""
    source: str
    target: str
    key: str = ""
    arguments: Table = dataclasses.field(default_factory=dict)
    undo: bool = False


@dataclasses.dataclass(frozen=True)
class Delete(Step):
    name: str
    if_unused: bool = False
    if_empty: bool = False


@dataclasses.dataclass(frozen=True)
class Policy(Step):
    """Sets the policy of one queue over HTTP. An empty definition removes it."""
    queue: str
    definition: Table = dataclasses.field(default_factory=dict)
    operator: bool = False


@dataclasses.dataclass(frozen=True)
class Purge(Step):
    queue: str


@dataclasses.dataclass(frozen=True)
class Publish(Step):
    """Sends `count` messages in one write. The bodies of a burst end in a, b, c and so on."""
    key: str
    body: str
    exchange: str = ""
    count: int = 1
    headers: Table = dataclasses.field(default_factory=dict)
    priority: int | None = None
    expiration: str | None = None
    persistent: bool = False
    mandatory: bool = False
    kind: str = ""   # of its job. The message names it wherever some framework does.
    size: int = 0   # Spaces fill each body up to this many bytes.

    def bodies(self) -> list[str]:
        names = [self.body] if self.count == 1 else [self.body + chr(ord("a") + n) for n in range(self.count)]
        fields = {"actor_name": self.kind, "displayName": self.kind, "pattern": self.kind, "messageType": [self.kind]}
        return [json.dumps({"name": name, **fields}) for name in names] if self.kind else names

    def all_headers(self) -> Table:
        return {**self.headers, **dict.fromkeys(("task", "type", "__TypeId__") if self.kind else (), self.kind)}


@dataclasses.dataclass(frozen=True)
class Prefetch(Step):
    """Limits the whole channel if it is `shared`, and otherwise each later consumer."""
    count: int
    shared: bool = False


@dataclasses.dataclass(frozen=True)
class Consume(Step):
    """With `timeout_ms` the step waits until the broker cancels the consumer, and notes if that came any sooner."""
    queue: str
    tag: str
    no_ack: bool = False
    exclusive: bool = False
    priority: int = 0
    timeout_ms: int = 0


@dataclasses.dataclass(frozen=True)
class Cancel(Step):
    """`pick` counts through the channel's consumers, in the order of their tags."""
    pick: int = 0


@dataclasses.dataclass(frozen=True)
class Get(Step):
    queue: str
    no_ack: bool = False


@dataclasses.dataclass(frozen=True)
class Drain(Step):
    """Gets the messages that are ready, without acknowledgements."""
    queue: str


@dataclasses.dataclass(frozen=True)
class Look(Step):
    """Gets up to `count` messages, or else all that are ready, and keeps them."""
    queue: str
    count: int = 0


@dataclasses.dataclass(frozen=True)
class Peek(Step):
    """Gets messages over HTTP, and has the broker put them back."""
    queue: str
    count: int = 1


@dataclasses.dataclass(frozen=True)
class Settle(Step):
    """`how` is ack, nack or reject. `pick` counts through what the channel holds, ordered by queue and body.

    With `delay_ms` the step waits for the channel's next delivery, and notes if that came any sooner.
    """
    how: str
    pick: int = 0
    requeue: bool = False
    multiple: bool = False
    delay_ms: int = 0


@dataclasses.dataclass(frozen=True)
class Recover(Step):
    pass


@dataclasses.dataclass(frozen=True)
class Select(Step):
    """The mode is confirm or tx."""
    mode: str


@dataclasses.dataclass(frozen=True)
class Commit(Step):
    pass


@dataclasses.dataclass(frozen=True)
class Rollback(Step):
    pass


@dataclasses.dataclass(frozen=True)
class Close(Step):
    """Closes the channel. Its next step opens it again."""


@dataclasses.dataclass(frozen=True)
class Disconnect(Step):
    """Closes the channel's connection in an orderly way. Its next step opens it again."""


@dataclasses.dataclass(frozen=True)
class Kill(Step):
    """Drops the socket of the channel's connection. Its next step opens it again."""


KINDS = {kind.__name__: kind for kind in Step.__subclasses__()}


def as_text(program: Sequence[Step]) -> str:
    return "".join(f"{step}\n" for step in program)


def from_text(text: str) -> list[Step]:
    """Raises ValueError for a line that is no step. A comment begins with #."""
    program = []
    for line in text.splitlines():
        try:
            for statement in ast.parse(line.strip()).body:
                match statement:
                    case ast.Expr(ast.Call(ast.Name(kind), values, named)):
                        program.append(KINDS[kind](*map(ast.literal_eval, values),
                                                   **{str(one.arg): ast.literal_eval(one.value) for one in named}))
                    case _:
                        raise SyntaxError
        except (KeyError, SyntaxError, TypeError, ValueError) as error:
            raise ValueError(f"this is no step: {line.strip()}") from error
    return program
