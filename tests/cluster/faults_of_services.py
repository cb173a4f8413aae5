"""What a publisher could do is still known after a failover (retry-spec 52)."""
import pytest

from cluster_rig import Cluster, run_apart
from harness.client import Client, connect
from steps import LONG_LEASE_S, LONG_TIMEOUT_MS

pytestmark = pytest.mark.cluster


def test_a_new_leader_retries_only_what_the_publisher_could_have_sent() -> None:
    def case(cluster: Cluster) -> None:
        nodes = cluster.form(cluster_lease_seconds=LONG_LEASE_S, cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
        leader, follower = nodes[:2]
        for queue in "billing", "shipping", "errors":
            leader.api("queues/%2F/" + queue, {"durable": True, "arguments": {"x-queue-type": "quorum"}}, "PUT")
        leader.api("bindings/%2F/e/amq.fanout/q/errors", {})
        leader.api("users/billing", {"password": "secret", "tags": ""}, "PUT")
        leader.api("permissions/%2F/billing", {"configure": "", "write": "^amq.fanout$", "read": "^billing$"}, "PUT")
        service = Client(follower.amqp, host=follower.host, user="billing", password="secret")
        for queue in "billing", "shipping":
            service.send_headers("amq.fanout", "", {"NServiceBus.FailedQ": queue})
        cluster.wait_for(lambda: service.depth(1, "errors") == 2, "both have arrived")
        leader.api("users/billing", None, "DELETE")
        cluster.hand_over(follower)
        leader.kill()
        answer = follower.api("messages/%2F/retry", {"filter": {"reason": "error_queue"}})
        assert answer["affected"] == 1 and "leaves 1 message whose headers" in answer["summary"]
        client = connect(follower)
        cluster.wait_for(lambda: client.depth(1, "billing") == 1, "the service's own failure is back")
        assert client.depth(1, "shipping") == 0

    run_apart(case)
