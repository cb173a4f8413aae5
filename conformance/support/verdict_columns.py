"""Columns for a client whose recipe takes options with which a worker gives a job up or names a delay."""
from typing import Callable

from framework_rig import Rig, without_control
from frameworks import Recipe
from harness import check


def verdict_columns(printed: str, edited: str) -> tuple[Callable[[Rig], None], ...]:
    """With `edited` for `printed`, the worker gives up if its error has "refused", and waits 1 s if it has "busy"."""
    def fail_two_jobs(rig: Rig) -> tuple[str, str]:
        rig.edit(printed, edited)
        rig.start(workers=1)
        refused, busy = rig.send(2)
        rig.bad.append(refused)
        rig.answer = lambda call: (
            "down, refused" if call.job == refused else "down, busy" if len(rig.attempts(busy)) == 1 else "ok")
        rig.finish()
        runs = [len(rig.attempts(job)) for job in (refused, busy)]
        check(runs == [1, 2], f"the refused and the busy job ran {runs} times")
        return refused, busy

    @without_control
    def verdicts(rig: Rig) -> None:
        rig.protect()
        refused, busy = fail_two_jobs(rig)
        rig.check_error_is_kept(refused)
        first_s, second_s = (call.began_s for call in rig.calls if call.job == busy)
        check(second_s - first_s >= 0.99, f"the job came back after {second_s - first_s:.2f} s")

    @without_control
    def without_receipts(rig: Rig) -> None:
        """In a queue that is not protected, the recipe acknowledges and rejects in the ordinary way."""
        dead = rig.framework.dead_letter_queue
        rig.broker.api(f"queues/%2F/{dead}", {"durable": True}, "PUT")
        rig.broker.api("policies/%2F/dead", {"pattern": f"^{rig.framework.queue}$", "definition": {
            "dead-letter-exchange": "", "dead-letter-routing-key": dead}}, "PUT")
        rig.framework.apply(Recipe(rig.framework.name).lines)
        fail_two_jobs(rig)
    return verdicts, without_receipts
