"""Records what RabbitMQ answers to programs, and lets those answers stand in for it."""
import collections
import dataclasses
import json
import lzma
from pathlib import Path
from typing import Any, Iterable, Sequence

from . import steps
from .known import Known
from .observer import Observer
from .player import Channel, Effects, Held, Player, Source
from .referee import Outcome, Referee
from .setups import SetUp
from .situation import Situation
from .steps import Step

ANSWERS = Path(__file__).with_name("rabbitmq_answers.json.xz")


@dataclasses.dataclass(frozen=True)
class Recording:
    """An answer has what the clients saw after a step, and what each channel then held or had yet to commit."""
    program: list[Step]
    answers: list[Any]


def save(path: Path, version: str, recordings: dict[str, Recording]) -> None:
    programs = {name: [[str(step), *answer] for step, answer in zip(one.program, one.answers)]
                for name, one in recordings.items()}
    text = json.dumps({"version": version, "programs": programs}, separators=(",", ":"))
    path.write_bytes(lzma.compress(text.encode(), preset=9))


def load(path: Path = ANSWERS) -> tuple[str, dict[str, Recording]]:
    """Returns RabbitMQ's version, and the recordings by name."""
    content = json.loads(lzma.decompress(path.read_bytes()))
    return content["version"], {
        name: Recording(steps.from_text("\n".join(row[0] for row in rows)), [row[1:] for row in rows])
        for name, rows in content["programs"].items()}


def as_rows(held: Iterable[tuple[int, Held]]) -> list[Any]:
    return [[tag, one.queue, one.body, one.consumer, one.requeues, one.failures] for tag, one in held]


def from_rows(rows: list[Any]) -> dict[int, Held]:
    return {tag: Held(*fields) for tag, *fields in rows}


class Recorder(Referee):
    """It adds the answers of the first broker to each outcome."""

    def play_step(self, situation: Situation, known: Sequence[Known], patience_s: float, outcome: Outcome) -> bool:
        goes_on, player = super().play_step(situation, known, patience_s, outcome), situation.players[0]
        outcome.answers.append([
            [[*source, list(events)] for source, events in sorted(player.seen.items())],
            [[number, as_rows(channel.held.items()),
              as_rows(item for _, covered in channel.settlements for item in covered.items())]
             for number, channel in sorted(player.channels.items())]])
        return goes_on


class RecordedPlayer(Player):
    """It has as much of a player's state as the referee and the rules ask of RabbitMQ's."""

    def __init__(self, recording: Recording) -> None:
        self.is_rabbitmq, self.channels, self.ready, self.seen, self.effects = True, {}, {}, {}, Effects({})
        self.rest = collections.deque(zip(recording.program, recording.answers))

    def can_play(self, step: Step) -> bool:
        """The later answers do not hold once a recorded step has been left out."""
        return bool(self.rest) and self.rest[0][0] is step

    def play(self, step: Step) -> None:
        seen, channels = self.rest.popleft()[1]
        before = self.channels.get(step.channel, Channel())
        self.channels = {
            number: Channel(held=from_rows(held),
                            settlements=[(steps.Settle("ack"), from_rows(settled))] if settled else [])
            for number, held, settled in channels}
        self.effects = Effects(self.ready, closed=[] if step.channel in self.channels else [before],
                               has_committed_settlements=isinstance(step, steps.Commit) and bool(before.settlements))
        self.seen = {Source(*source): events for *source, events in seen}
        self.ready = {source.queue: events[0]["ready"] for source, events in self.seen.items()
                      if source.kind == "queue"}

    def await_rest(self, disk: bool, delay_ms: int) -> None:
        pass

    def look(self) -> dict[Source, list[steps.Table]]:
        return self.seen

    def end(self) -> None:
        pass


class Replay(Referee):
    """It compares a broker with recorded answers, by the same rules as with a RabbitMQ that runs."""

    def __init__(self, set_up: SetUp, version: str, known: Sequence[Known], *, looks: int = 2) -> None:
        self.names, self.looks, self.known = (f"rabbitmq {version}", set_up.name), looks, list(known)
        self.observers = [Observer(set_up.address)]

    def replay(self, recording: Recording, patience_s: float, known: Sequence[Known] | None = None) -> Outcome:
        return self.judge([RecordedPlayer(recording), Player(self.observers[0])], recording.program, patience_s, known)
