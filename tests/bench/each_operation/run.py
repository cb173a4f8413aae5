"""Starts and furnishes the brokers, and lets them take turns at each operation."""
import argparse
import contextlib
import dataclasses
import json
import os
import re
import resource
import sys
import time
from typing import Any, Callable

from harness import check

from . import report
from .catalog import ENVIRONMENT, operations
from .report import BARE, OLD, OURS, PEERS, Row
from .timing import Meter
from .world import Recipe, World

SIZES = ("small", "large")
Start = Callable[[str, str], Any]   # takes a name of tools/bench and the ceiling's mode, and returns a running broker


def furnished(options: argparse.Namespace, start: Start, name: str, size: str) -> World:
    program = {OURS: options.build / "tarrymq", OLD: options.old, "lavinmq": options.lavinmq}.get(name)
    product = OURS if name == OLD else name
    ctl = program and program.with_name(product + "ctl")
    world = World(start(name + "+api", ""), product, str(ctl) if ctl and ctl.exists() else "",
                  str(options.build / "tarrymqperf"))
    world.furnish(size == "large")
    return world


def measure(options: argparse.Namespace, recipe: Recipe, turns: list[tuple[str, Meter, list[Row]]]) -> None:
    """A turn has a broker's name and meter, and the rows that get its figures."""
    if recipe.bare == "sync":
        os.sync()   # LavinMQ syncs the whole file system, and so would pay for what others have written.
    for turn in range(-1, options.rounds):
        for broker, meter, rows in turns:
            if broker in rows[0].errors or broker == BARE and not any(row.best_peer for row in rows):
                continue
            try:
                if turn < 0 or broker == BARE and turn == 0:
                    meter.warm_up(recipe)
                us = [meter.sample(recipe, options.scale)] if turn >= 0 else []
            except Exception as error:
                check(meter.world.broker.running(), f"{broker} ended in {rows[0].name}: {meter.world.broker.log_end()}")
                for row in rows:
                    row.errors[broker] = repr(error)
                    row.rounds.pop(broker, None)
                continue
            for row in rows:
                row.rounds.setdefault(broker, []).extend(us)
                row.answer_bytes[broker] = meter.world.answer_bytes


def figures(options: argparse.Namespace, brokers: list[str], start: Start, words: list[str]) -> list[Row]:
    """A word is a size, or a regular expression for the names. "everyday" selects the operations of the manual."""
    sizes = [size for size in SIZES if size in words] or SIZES
    patterns = [word for word in words if word not in SIZES] or [""]
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    os.environ.update(ENVIRONMENT)
    meters = {(name, size): Meter(furnished(options, start, name, size)) for size in sizes for name in brokers}
    bare = {}
    if (options.build / "ceiling").exists():
        bare = {mode: Meter(World(start("ceiling", mode), BARE)) for mode in ("none", "sync")}
    else:
        print(f"There is no bare server, because {options.build} lacks the target ceiling.", file=sys.stderr)
    chosen = {name: recipe for name, recipe in operations(meters[OURS, sizes[0]].world).items()
              if any(re.search(pattern, name) or pattern == "everyday" and recipe.title for pattern in patterns)}
    check(chosen, "no operation has such a name")
    for meter in meters.values():
        meter.learn_idle_share()
    found: list[Row] = []
    for name, recipe in chosen.items():
        began, rows = time.monotonic(), {size: Row(name, size, recipe.title) for size in sizes}
        turns = [(broker, meter, [rows[size]]) for (broker, size), meter in meters.items()
                 if recipe.peers or broker not in PEERS]
        if recipe.bare in bare:
            turns.append((BARE, bare[recipe.bare], list(rows.values())))
        measure(options, recipe, turns)
        found += rows.values()
        print(f"{name} took {time.monotonic() - began:.1f} s:",
              *(f"{report.number(row.us(OURS))} µs" for row in rows.values()), file=sys.stderr)
    for meter in *meters.values(), *bare.values():
        with contextlib.suppress(OSError):
            meter.world.close()
    if options.json:
        options.json.write_text(json.dumps([
            {**dataclasses.asdict(row), "us": {broker: row.us(broker) for broker in row.rounds}, "lead": row.lead,
             "verdict": row.verdict} for row in found], indent=1))
    return found


def main(options: argparse.Namespace, brokers: list[str], start: Start, words: list[str]) -> int:
    rows = figures(options, brokers, start, words)
    print(*report.everything(rows), sep="\n")
    return int(any(OURS in row.errors for row in rows))
