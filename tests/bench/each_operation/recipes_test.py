"""Each method, route and command has a recipe for `tools/bench operations`, and each recipe succeeds."""
import contextlib

import pytest

from harness import CTL, PERF, Broker, check

from .catalog import ENVIRONMENT, operations
from .world import World


@pytest.mark.details
def test_each_operation_has_a_recipe_that_succeeds(broker: Broker) -> None:
    broker.environment.update(ENVIRONMENT)
    failures = []
    with contextlib.closing(World(broker.start(), "tarrymq", CTL, PERF)) as world:
        world.furnish(large=False)
        for name, recipe in operations(world).items():
            try:
                world.play(recipe, 1, contextlib.nullcontext())
            except Exception as error:
                failures.append(f"{name}: {error!r}")
    check(not failures, "\n".join(failures))
