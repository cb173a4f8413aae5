"""Judges the figures of `tools/bench operations`, and writes its tables."""
import dataclasses
import statistics
from typing import Iterable, Iterator

OURS, OLD, BARE = "tarrymq", "old", "bare"
PEERS = ("lavinmq", "rabbitmq")
NEAR_BARE = 1.15
BEHIND, ABOVE_BARE = "behind", "above bare"


@dataclasses.dataclass
class Row:
    """One operation on brokers of one size. The dictionaries go by the brokers' names."""

    name: str
    size: str
    title: str
    rounds: dict[str, list[float]] = dataclasses.field(default_factory=dict)   # in microseconds
    answer_bytes: dict[str, int] = dataclasses.field(default_factory=dict)
    errors: dict[str, str] = dataclasses.field(default_factory=dict)

    def us(self, broker: str) -> float:
        """Returns 0 if the broker has no figure."""
        return statistics.median(self.rounds.get(broker) or [0])

    @property
    def best_peer(self) -> float:
        return min(filter(None, map(self.us, PEERS)), default=0)

    @property
    def lead(self) -> float:
        return self.best_peer / self.us(OURS) if self.us(OURS) else 0

    @property
    def is_bound(self) -> bool:
        """Whether even the bare server is not twice as fast as the best peer."""
        return self.us(BARE) > self.best_peer / 2 > 0

    @property
    def verdict(self) -> str:
        if not self.lead or self.is_bound and self.us(OURS) <= NEAR_BARE * self.us(BARE):
            return ""
        return BEHIND if self.lead < 1 else ABOVE_BARE if self.is_bound else ""


def number(value: float) -> str:
    return "" if not value else f"{float(f'{value:.3g}'):,.10g}"


def quotient(above: float, below: float) -> str:
    return f"{above / below:.2f}" if above and below else ""


def mean(values: Iterable[float]) -> str:
    known = [value for value in values if value]
    return f"{statistics.geometric_mean(known):.2f}" if known else ""


def table(titles: list[str], lines: Iterable[list[str]]) -> Iterator[str]:
    yield f"\n| {' | '.join(titles)} |\n|---|" + "---:|" * (len(titles) - 1)
    yield from (f"| {' | '.join(cells)} |" for cells in lines)


def brokers_in(rows: list[Row]) -> list[str]:
    return [name for name in (OURS, OLD, *PEERS, BARE) if any(row.us(name) for row in rows)]


def compared(rows: list[Row]) -> Iterator[str]:
    brokers = brokers_in(rows)
    yield from table(["Operation", "Size", *(f"{name} µs" for name in brokers), "Lead", "To bare", "Missed"], (
        [row.name, row.size, *(number(row.us(name)) for name in brokers), f"{row.lead:.2f}",
         quotient(row.us(OURS), row.us(BARE) * row.is_bound), row.verdict]
        for row in sorted(rows, key=lambda row: row.lead)))


def alone(rows: list[Row]) -> Iterator[str]:
    columns = [(broker, size) for broker in brokers_in(rows) if broker in (OURS, OLD) for size in ("small", "large")]
    us = {(row.name, broker, row.size): row.us(broker) for row in rows for broker in (OURS, OLD)}
    names = dict.fromkeys(row.name for row in sorted(rows, key=lambda row: -row.us(OURS)))
    yield from table(["Operation without a peer", *(f"{broker}, {size}, µs" for broker, size in columns), "Growth"], (
        [name, *(number(us.get((name, *column), 0)) for column in columns),
         quotient(us.get((name, OURS, "large"), 0), us.get((name, OURS, "small"), 0))] for name in names))


def summary(rows: list[Row]) -> Iterator[str]:
    def line(title: str, some: list[Row]) -> list[str]:
        verdicts = [row.verdict for row in some if row.lead]
        return [title, str(len(some)), str(len(verdicts)), str(verdicts.count(BEHIND)), mean(row.lead for row in some),
                str(sum(row.is_bound for row in some)),
                str(sum(row.is_bound and bool(row.verdict) for row in some)),
                mean(row.lead for row in some if not row.is_bound),
                *([mean(row.us(OLD) / row.us(OURS) for row in some if row.us(OURS))] if has_old else [])]

    has_old = OLD in brokers_in(rows)
    kinds = {"amqp": "AMQP methods", "http": "HTTP routes", "ctl": "Commands", "client": "Sequences of clients"}
    groups = {title: [row for row in rows if row.name.split()[0] == kind] for kind, title in kinds.items()}
    groups["All"] = rows
    if set(PEERS) <= set(brokers_in(rows)):   # The rows that only RabbitMQ has flatter the mean.
        groups["Those that LavinMQ has"] = [row for row in rows if row.us("lavinmq")]
    yield from table(["Kind", "Rows", "With a peer", "Behind", "Mean lead", "Bound by the bare server",
                      "Of those, over 15% above it", "Mean lead of the others", *["Mean gain on old"] * has_old],
                     (line(title, some) for title, some in groups.items() if some))


def everything(rows: list[Row]) -> Iterator[str]:
    for write, some in (compared, [row for row in rows if row.lead]), (alone, [row for row in rows if not row.lead]):
        if some:
            yield from write(some)
    yield from summary(rows)
    yield from (f"\n{row.name} failed on the {row.size} broker: {row.errors[OURS]}"
                for row in rows if OURS in row.errors)


def for_the_manual(rows: list[Row], titles: dict[str, str]) -> Iterator[str]:
    everyday = [row for row in rows if row.title and row.size == "large"]
    brokers = brokers_in(everyday)
    titles = {**titles, "rabbitmq": "RabbitMQ", BARE: "Bare server"}
    yield from summary(rows)
    yield from table(["CPU time in µs on the large broker", *(titles[name] for name in brokers), "Lead"], (
        [row.title, *("failed" if name == OURS and name in row.errors else number(row.us(name)) for name in brokers),
         quotient(row.best_peer, row.us(OURS))] for row in everyday))
