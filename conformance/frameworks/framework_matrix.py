"""Puts real workers under `tarrymqctl protect` through outages, deployments, bad messages and dependent jobs.

In every cell, no healthy job is lost or dead-lettered, healthy work goes on, and a bad job ends as one dead letter.
Every error is on the job that raised it. The workers run the very files and lines that `protect` prints. Most cells
also run as a control, without `protect` and with the framework's own retries, and no count of harm may be higher than
there. The rows are in support/row_*.py.

    tools/test conformance/frameworks/framework_matrix.py                               # the cells that CI runs
    TARRY_TEST_FULL_SIZE=1 tools/test conformance/frameworks/framework_matrix.py -rP    # all cells, with their counts

With TARRY_TEST_NEWEST=1, each framework is fetched in its newest release. A row whose pin is the newest is skipped.
"""
import importlib
from pathlib import Path
from typing import Any, Callable

import pytest

import framework_columns as columns
from framework_columns import FULL_SIZE
from framework_rig import Rig, compare, ctl
from frameworks import Framework
from harness import Broker, Fail, parameter
from row_go import Amqp091Go
from row_python import Pika

pytestmark = pytest.mark.clients

NEWEST = parameter("newest", 0)
Column = Callable[[Rig], None]
ROWS: list[type[Framework]] = [row for path in sorted(Path(columns.__file__).parent.glob("row_*.py"))
                               for row in importlib.import_module(path.stem).ROWS]


def cells(chosen: list[tuple[type[Framework], Column]]) -> Any:
    names = [f"{row.__name__.lower()}-{column.__name__}" for row, column in chosen]
    return pytest.mark.parametrize("row, column", chosen, ids=names)


@pytest.mark.timeout(1800)
@cells([(row, column) for row in ROWS for column in (row.columns if FULL_SIZE else row.in_ci)])
def test_protected(row: type[Framework], column: Column) -> None:
    compare(row, column, bool(NEWEST))


class OnlyRetries(Rig):
    def protect(self, *options: str, limit: int | None = None) -> None:
        super().protect(limit=limit)
        self.broker.api(f"retry-rules/%2F/{self.broker.api('retry-rules')[0]['name']}", method="DELETE")
        ctl(self.broker, "retry_rule_set", "plain", f"^{self.framework.queue}$", *self.short_schedule(),
            "--limit", str(self.limit), "--dead-letter-queue", "failed-messages")


HARMFUL: list[Column] = [columns.flood, columns.total_outage, columns.partial_outage, columns.kills_its_worker,
                         columns.broker_killed, columns.exits_in_outage]


@cells([(Pika, column) for column in HARMFUL[:None if FULL_SIZE else 1]])
def test_the_same_delays_alone_do_harm(row: type[Framework], column: Column, broker: Broker) -> None:
    with OnlyRetries(broker.start(), row) as rig, pytest.raises(Fail, match="healthy jobs"):
        column(rig)


class GoByTag(Amqp091Go):
    """It names a failed job by its delivery tag, and still acknowledges by receipt."""

    def prepare(self) -> None:
        recipe = self.folder / "tarrymq.go"
        recipe.write_text(recipe.read_text().replace("\treturn true, channel.Publish(", """\
            if headers["x-retry-error"] != nil { receipt = fmt.Sprint(delivery.DeliveryTag) }
            return true, channel.Publish("""))
        super().prepare()


if FULL_SIZE:  # Which job a stale tag hits depends on the timing.
    def test_a_report_by_tag_is_found_on_another_job(broker: Broker) -> None:
        with Rig(broker.start(), GoByTag) as rig, pytest.raises(Fail, match="another job's error"):
            columns.lost_connections(rig)
            rig.check_reports()
