"""Joins the product's own tables of methods, routes and commands with their recipes."""
from typing import Iterable

from harness import check

from . import commands, everyday, methods, routes
from .world import Recipe, World

# Without it, a shovel may not connect to its own broker's port.
ENVIRONMENT = {"TARRYMQ_LINK_ALLOWED_HOSTS": "127.0.0.1"}


def joined(kind: str, table: Iterable[str], recipes: dict[str, Recipe], left_out: dict[str, str]) -> dict[str, Recipe]:
    names, covered = set(table), {name.partition(",")[0] for name in recipes} | left_out.keys()
    check(names <= covered, f"{kind}: tests/bench/each_operation has no recipe for {sorted(names - covered)}")
    return {f"{kind} {name}": recipe for name, recipe in recipes.items() if name.partition(",")[0] in names}


def is_read(name: str) -> bool:
    return name.startswith(("http GET", "ctl list_")) or name in {f"ctl {line.split()[0]}" for line in commands.READS}


def operations(world: World) -> dict[str, Recipe]:
    """A name begins with its kind. Reads come first, before the changes have filled the audit record and the trash."""
    served, offered = routes.table(world), commands.table(world)
    found = {**joined("http", served, routes.recipes(served), routes.LEFT_OUT),
             **joined("amqp", methods.IDS, methods.RECIPES, methods.LEFT_OUT),
             **joined("ctl", offered, commands.recipes(offered), commands.LEFT_OUT),
             **{f"client {name}": recipe for name, recipe in everyday.RECIPES.items()}}
    return dict(sorted(found.items(), key=lambda item: not is_read(item[0])))
