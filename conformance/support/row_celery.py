"""The row of Celery."""
import framework_columns
from framework_columns import columns_with, partial_outage
from framework_rig import Rig
from frameworks import PYTHON, TaskQueue
from harness import check


def broker_killed(rig: Rig) -> None:
    # When Celery reconnects, it sometimes loses touch with a pool process, and never settles that one's next task.
    framework_columns.broker_killed(rig, "--deadline", "5s")


def countdown_across_restart(rig: Rig) -> None:
    rig.protect()
    rig.start(workers=1)
    later, = rig.send(1, countdown=3600)
    held = "messages_delayed" if rig.protected else "messages_unacknowledged"
    rig.until(lambda: rig.queue()[held] == 1, "the task waits")
    rig.stop_worker(rig.workers[0])
    rig.add_worker()
    rig.until_done(rig.send(20) + rig.send(1, countdown=1))
    rig.until(lambda: rig.queue()[held] == 1, "the task still waits")
    check(not rig.attempts(later) and not rig.dead_letters(), "the task ran early or was dead-lettered")


class Celery(TaskQueue):
    name, source, queue = "celery", "celery_tasks.py", "celery"
    command = [*PYTHON, "-m", "celery", "-A", "celery_tasks", "worker", "-c", "2", "--without-mingle"]
    columns = columns_with(broker_killed, countdown_across_restart)
    in_ci = partial_outage, countdown_across_restart
    window = 10

    def prepare(self) -> None:
        super().prepare()
        self.environment["C_FORCE_ROOT"] = "1"

    def holds_jobs(self, queue: str) -> bool:
        return queue == self.queue
