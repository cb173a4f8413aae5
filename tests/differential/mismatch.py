"""How the views of two brokers differ after a step."""
import dataclasses
import itertools
from typing import Iterable

from .player import Source, View
from .steps import Table


def bodies(events: list[Table]) -> list[str]:
    return [event["body"] for event in events if "body" in event]


@dataclasses.dataclass(frozen=True)
class Mismatch:
    views: tuple[View, View]

    def events(self, source: Source) -> tuple[list[Table], list[Table]]:
        return self.views[0].get(source, []), self.views[1].get(source, [])

    def sources(self) -> list[Source]:
        return [source for source in sorted({*self.views[0], *self.views[1]})
                if self.views[0].get(source) != self.views[1].get(source)]

    def queues(self) -> set[str]:
        return {source.queue for source in self.sources() if source.queue}

    def has_equal_counts(self, source: Source) -> bool:
        first, second = self.events(source)
        return first == second if source.kind == "queue" else len(first) == len(second)

    def delivered(self, queue: str) -> tuple[list[str], list[str]]:
        """Returns the sorted bodies that each broker has handed out from this queue."""
        first, second = (sorted(body for source, events in view.items() if source.queue == queue
                                for body in bodies(events)) for view in self.views)
        return first, second

    def fields(self, source: Source) -> set[str]:
        """Two different messages differ in nearly everything, so only their bodies count."""
        first, second = self.events(source)
        if bodies(first) != bodies(second):
            return {"body"}
        pairs: Iterable[tuple[Table, Table]] = itertools.zip_longest(first, second, fillvalue={})
        return {name for one, other in pairs for name in {*one, *other} if one.get(name) != other.get(name)}

    def symptoms(self) -> set[str]:
        return {f"{source.kind} {name}" for source in self.sources() for name in self.fields(source)}

    def describe(self, names: tuple[str, str]) -> str:
        lines = []
        for source in self.sources():
            fields = self.fields(source) | {"body"}
            lines.append(f"{source}:")
            for name, events in zip(names, self.events(source)):
                shown = bodies(events) if fields == {"body"} else [
                    str({key: value for key, value in event.items() if key in fields}) for event in events]
                lines.append(f"  {name:{max(map(len, names))}}  {', '.join(shown) or 'nothing'}")
        return "\n".join(lines)
