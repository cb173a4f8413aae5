"""The cases of scale.py with many policies or retry rules. Each of them applies to four queues."""
import json
import os
from functools import partial
from typing import Callable, NamedTuple

from harness import check
from scale_clients import Api
from scale_trial import Case, Trial

QUEUES_EACH = 4
FEW = 5


class Kind(NamedTuple):
    section: str
    path: str
    settings: Callable[[int], dict[str, object]]   # puts a number into the settings
    in_force: Callable[[Api, str], object]   # reads that number from the queue with this path


POLICIES = Kind("policies", "/api/policies/%2F", lambda value: {"definition": {"max-length": value}},
                lambda http, queue: http.get(queue)["effective_policy_definition"].get("max-length"))
RETRY_RULES = Kind("retry_rules", "/api/retry-rules/%2F", lambda value: {"min": value},
                   lambda http, queue: http.get(f"{queue}/retry")["effective"]["min"])


def rules(kind: Kind, anchored: bool, trial: Trial, size: int) -> None:
    def rule(n: int, value: int, priority: int = 0) -> dict[str, object]:
        pattern = rf"^app\.team{n}\." if anchored else rf"\.team{n}\."
        return {"pattern": pattern, "priority": priority, **kind.settings(value + n)}

    def expect(numbers: range, value: int) -> None:
        for n in (numbers[0], numbers[len(numbers) // 2], numbers[-1]):
            found = kind.in_force(trial.http, f"/api/queues/%2F/app.team{n}.{n % QUEUES_EACH}")
            check(found == value + n, f"a queue of team {n} has the setting {found} instead of {value + n}")

    everyone, few = range(size), range(FEW)
    definitions: dict[str, list[dict[str, object]]] = {
        "queues": [{"vhost": "/", "name": f"app.team{n}.{k}"} for n in everyone for k in range(QUEUES_EACH)],
        kind.section: [{"vhost": "/", "name": f"r{n}", **rule(n, 10_000)} for n in everyone],
    }
    for label in ("import", "import again"):
        with trial.step(label):
            trial.http.import_definitions(definitions)
        expect(everyone, 10_000)
    with trial.step(f"add {FEW}"):
        trial.http.call_all("PUT", ((f"{kind.path}/new{n}", rule(n, 20_000, 1)) for n in few))
    expect(few, 20_000)
    with trial.step(f"delete {FEW}"):
        trial.http.call_all("DELETE", ((f"{kind.path}/new{n}", None) for n in few))
    expect(few, 10_000)
    # A pattern without an anchor has to be tried on every name, so that many of them are more than ten times the work.
    changed = everyone if anchored else few
    with trial.step("set each" if anchored else f"set {FEW}"):
        trial.http.call_all("PUT", ((f"{kind.path}/r{n}", rule(n, 30_000)) for n in changed))
    expect(changed, 30_000)
    trial.restart("restart")
    expect(changed, 30_000)

    path = os.path.join(trial.broker.dir, "definitions.json")
    with open(path, "w") as file:
        json.dump(definitions, file)
    trial.restart("restart with load_definitions", "--load-definitions", path)
    expect(everyone, 10_000)


CASES = [Case(f"{'anchored' if anchored else 'unanchored'} {name}", partial(rules, kind, anchored), 150, 5000)
         for name, kind in (("policies", POLICIES), ("retry rules", RETRY_RULES)) for anchored in (True, False)]
