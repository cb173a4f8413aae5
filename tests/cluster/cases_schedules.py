"""Cases for schedules (flow-spec 32 to 37)."""
from cluster_rig import Cluster
from harness import check

FORMAT_WITHOUT_SCHEDULES, FORMAT_WITHOUT_PAUSES = 12, 14


def f37_a_schedule_waits_for_an_upgrade_and_doubles_no_turn_in_a_failover(cluster: Cluster) -> None:
    def turns() -> list[int]:
        messages = leader.api("queues/%2F/q/get", {"count": 1000, "ackmode": "ack_requeue_true"})
        return [one["properties"]["headers"]["x-schedule-time"] for one in messages]

    schedule = {"cron": "* * * * * *", "routing_key": "q"}
    cluster.form()
    cluster.kill_nodes()
    cluster.etcd.write("state", cluster.etcd.read("state") | {"format": FORMAT_WITHOUT_SCHEDULES})
    leader = cluster.start()[0]
    status, answer = leader.request("PUT", "/api/schedules/%2F/s", schedule)
    check(status == 400 and "finish-upgrade" in answer["reason"], f"{status} {answer}")
    cluster.ctl_ok(leader, "cluster", "finish-upgrade")
    cluster.wait_for_status(lambda status: status["format"] > FORMAT_WITHOUT_SCHEDULES, "the format has risen")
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


def f36_a_pause_and_an_id_header_wait_for_an_upgrade(cluster: Cluster) -> None:
    schedule = {"cron": "@yearly", "routing_key": "q"}
    cluster.form()
    cluster.kill_nodes()
    cluster.etcd.write("state", cluster.etcd.read("state") | {"format": FORMAT_WITHOUT_PAUSES})
    leader = cluster.start()[0]
    leader.api("schedules/%2F/s", schedule, "PUT")
    for path, body in ("s/pause", {}), ("s", schedule | {"paused": True}), ("s", schedule | {"id_header": "id"}):
        status, answer = leader.request("PUT", "/api/schedules/%2F/" + path, body)
        check(status == 400 and "finish-upgrade" in answer["reason"], f"{status} {answer}")
