"""Gives each step to two brokers, waits until both are at rest, and compares what their clients have seen."""
import contextlib
import copy
import dataclasses
import time
from typing import Any, Iterator, Sequence

from harness.wire import Gone

from . import interruptions, steps
from .known import KNOWN, Known
from .mismatch import Mismatch
from .observer import Observer
from .player import Player, Source, View
from .setups import SetUp
from .situation import Situation
from .steps import Step

PATIENCE_S = 5.0
# If a known difference explains a mismatch, a longer wait could only let the program go on.
KNOWN_PATIENCE_S = 0.03


@dataclasses.dataclass
class Outcome:
    played: list[Step] = dataclasses.field(default_factory=list)
    deliveries: int = 0
    delayed: int = 0   # the requeues after which a message had to wait
    returns: list[str] = dataclasses.field(default_factory=list)   # each interruption that has returned messages
    left_out: list[str] = dataclasses.field(default_factory=list)   # the known difference for each such step
    reordered_by: set[str] = dataclasses.field(default_factory=set)
    ended_by: str = ""   # a known difference after which the brokers hold different things
    mismatch: Mismatch | None = None   # an unknown one, at the last step that was played
    answers: list[Any] = dataclasses.field(default_factory=list)   # Only a Recorder fills it.


def makes_sense(step: Step, players: Sequence[Player]) -> bool:
    channels = [player.channels.get(step.channel) for player in players]
    if isinstance(step, steps.Settle):
        # Two queues may have delivered in another order, and `multiple` would then cover other messages.
        covered = [sorted(one.covered_by(step).values()) if one and one.held else [] for one in channels]
        return bool(covered[0]) and covered[0] == covered[1]
    if isinstance(step, steps.Cancel):
        return bool(channels[1] and channels[1].consumers)
    if isinstance(step, (steps.Commit, steps.Rollback)):
        return bool(channels[1] and channels[1].mode == "tx")
    if isinstance(step, steps.Policy) and not step.definition:
        return bool(players[1].policies.get((step.queue, step.operator)))
    if isinstance(step, steps.Peek):
        return step.queue in players[1].queues
    return bool(channels[1]) or not isinstance(step, (steps.Close, steps.Disconnect, steps.Kill, steps.Recover))


class Referee:
    """It plays one program at a time. Several referees can share the brokers."""

    def __init__(self, first: SetUp, second: SetUp, *, looks: int = 2) -> None:
        """The brokers are at rest when this many looks in a row show the same."""
        self.names, self.looks = (first.name, second.name), looks
        self.observers = [Observer(first.address), Observer(second.address)]
        mixed = self.observers[0].is_rabbitmq != self.observers[1].is_rabbitmq
        self.known = [one for one in KNOWN if mixed or one.is_race]
        if not mixed and self.observers[0].is_rabbitmq:   # Some steps make it close the connection, or hang.
            self.known += [Known(one.name, [], leaves_out=one.leaves_out) for one in KNOWN if not one.is_race]

    def __enter__(self) -> "Referee":
        return self

    def __exit__(self, *_: object) -> None:
        for observer in self.observers:
            with contextlib.suppress(Gone):   # The failure that has ended the broker is the one to report.
                observer.close()

    def play(self, program: Sequence[Step], patience_s: float = PATIENCE_S, swapped: bool = False,
             known: Sequence[Known] | None = None) -> Outcome:
        """`patience_s` is how long a broker may lag behind the other. Only a program that differs takes that long."""
        return self.judge([Player(observer, swapped) for observer in self.observers], program, patience_s, known)

    def judge(self, players: Sequence[Player], program: Sequence[Step], patience_s: float,
              known: Sequence[Known] | None) -> Outcome:
        known = self.known if known is None else known
        outcome = Outcome()
        with contextlib.ExitStack() as stack:
            for player in players:
                stack.callback(player.end)
            situation = Situation(*players)
            for step in program:
                if not players[0].can_play(step):
                    break
                if not makes_sense(step, players):
                    continue
                situation.turn_to(step)
                if reason := next((one.name for one in known if one.leaves_out and one.leaves_out(situation)), ""):
                    outcome.left_out.append(reason)
                    continue
                outcome.played.append(step)
                if not self.play_step(situation, known, patience_s, outcome):
                    break
        return outcome

    def play_step(self, situation: Situation, known: Sequence[Known], patience_s: float, outcome: Outcome) -> bool:
        """Returns whether the program can go on."""
        lost: dict[Player, View] = {}
        views: tuple[View, View] | None = None

        @contextlib.contextmanager
        def noting_loss(player: Player) -> Iterator[None]:
            try:
                yield
            except (Gone, TimeoutError) as error:
                lost[player] = player.seen = {Source("answer", "of the connection"): [{"lost": str(error)}]}

        def look(player: Player) -> View:
            if player not in lost:
                with noting_loss(player):
                    player.await_rest(waits_for_disk, 0 if views else situation.short_delay_ms())
                    return normalised(player.look(), situation, known)
            return lost[player]

        first, second = situation.players
        for player in situation.players:
            with noting_loss(player):
                player.play(situation.step)
        looks, waits_for_disk = 1 if situation.is_inert() else self.looks, situation.may_wait_for_disk()
        outcome.delayed += sum(situation.delay_ms(*requeue) > 0 for requeue in second.effects.requeues())
        outcome.returns += filter(None, [interruptions.name_of(situation)])
        alike, changed = 0, time.monotonic()
        while True:
            looked = time.monotonic()
            last, views = views, (look(first), look(second))
            alike, changed = (alike + 1, changed) if views == last else (1, time.monotonic())
            if alike < looks:
                continue
            reordered = open_orders(situation, known)
            waited_s = looked - changed
            if views[0] != views[1]:
                mismatch = Mismatch(views)
                name = explanation(situation, mismatch, known, reordered)
                if waited_s > (KNOWN_PATIENCE_S if name else patience_s):
                    outcome.ended_by, outcome.mismatch = name, None if name else mismatch
                    return False
            elif lost or waited_s > patience_s or not (first.awaits_confirms() or second.awaits_confirms()):
                break
            time.sleep(min(0.1, max(0, waited_s) / 2))
        outcome.ended_by = next((one.name for one in known if one.ends and one.ends(situation)), "")
        outcome.reordered_by.update(reordered.values())
        situation.finish_step(reordered)
        outcome.deliveries += sum(map(first.delivered, steps.QUEUES))
        return not lost and not outcome.ended_by


def normalised(view: View, situation: Situation, known: Sequence[Known]) -> View:
    view = {source: [copy.copy(event) for event in events] for source, events in view.items()}
    for normalise in [one.normalises for one in known if one.normalises]:
        for source, events in view.items():
            for event in events:
                normalise(situation, source, event)
    return view


def open_orders(situation: Situation, known: Sequence[Known]) -> dict[str, str]:
    """Names the cause for each queue whose order is open. A cause that allows more stays in place of a narrow one."""
    reordered = dict(situation.reordered)
    for one in known:
        for queue in one.reorders(situation) if one.reorders else []:
            if not (one.fits_order and queue in reordered):
                reordered[queue] = one.name
    return reordered


def explanation(situation: Situation, mismatch: Mismatch, known: Sequence[Known], reordered: dict[str, str]) -> str:
    """Returns the name of the known difference that accounts for the mismatch, if there is one."""
    for one in known:
        if one.explains and one.explains(situation, mismatch) or one.ends and one.ends(situation):
            return one.name
    return next((one.name for one in known for queue, name in reordered.items()
                 if name == one.name and situation.may_follow_from_order(queue, mismatch)
                 and (not one.fits_order or one.fits_order(situation, mismatch, queue))), "")
