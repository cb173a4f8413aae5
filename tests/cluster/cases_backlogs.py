"""Cases for the messages that a queue has when its settings change (retry-spec 26 and 50)."""
from cluster_rig import Cluster
from harness.backlog import HOUR_MS, check_filled, check_only_later_ones_expire, fill, set_ttl


def a_backlog_outlives_new_settings_and_failovers(cluster: Cluster) -> None:
    leader = cluster.form(large_message_bytes=1 << 20, workers=2)[0]
    worker = fill(leader)
    set_ttl(leader, 1)
    leader.api("retry-rules/%2F/r", {"pattern": "^q$", "min": HOUR_MS}, "PUT")
    for _ in range(2):
        leader.kill()
        worker.close()
        leader = cluster.start()[0]
        check_only_later_ones_expire(leader, 5)
        check_filled(leader)
    cluster.compare_stores()
