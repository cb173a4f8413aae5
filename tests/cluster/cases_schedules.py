"""Cases for schedules (flow-spec 32 to 37)."""
from cluster_rig import Cluster
from harness import check


def f37_a_schedule_doubles_no_turn_in_a_failover(cluster: Cluster) -> None:
    def turns() -> list[int]:
        messages = leader.api("queues/%2F/q/get", {"count": 1000, "ackmode": "ack_requeue_true"})
        return [one["properties"]["headers"]["x-schedule-time"] for one in messages]

    schedule = {"cron": "* * * * * *", "routing_key": "q"}
    leader = cluster.form()[0]
    once = {"x-job-id-by": "message-id", "x-job-keep": "first", "x-job-window": 3600000}
    leader.api("queues/%2F/q", {"durable": True, "arguments": once}, "PUT")
    leader.api("schedules/%2F/s", schedule, "PUT")
    done: int = cluster.wait_for(lambda: leader.api("schedules/%2F/s")["last_at"], "a turn")
    leader.kill()
    cluster.wait_for_election(leader)
    leader = cluster.start()[0]
    before = len(turns())
    cluster.wait_for(lambda: len(turns()) > before, "the new leader publishes")
    leader.api("schedules/%2F/s", method="DELETE")
    stored = turns()
    check(done in stored and len(stored) == len(set(stored)), stored)
    cluster.compare_stores()
