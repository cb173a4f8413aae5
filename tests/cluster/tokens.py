"""Tokens in a cluster."""
import pytest

from cluster_rig import Cluster, run_apart
from harness.certificates import Authority
from harness.identity_provider import IdentityProvider, scopes
from steps import LONG_LEASE_S, LONG_TIMEOUT_MS
from token_rig import LOGIN_REFUSED, connect, refusal, renew

pytestmark = pytest.mark.cluster


def test_tokens_work_through_followers_and_after_a_failover_without_the_provider() -> None:
    def case(cluster: Cluster) -> None:
        nodes = cluster.prepare(cluster_lease_seconds=LONG_LEASE_S, cluster_follower_timeout_ms=LONG_TIMEOUT_MS,
                                login_failure_delay_ms=0)
        own = nodes[0].host.rpartition(".")[0] + ".1"   # The nodes reach this process there.
        authority = Authority(cluster.dir)

        def try_each_node() -> None:
            token = provider.token(filler="x" * 9000)
            for node in cluster.running():
                client = connect(node, token, frame_max=4096)
                renew(client, token)
                client.declare(1, "q")
                client.close()
                assert refusal(connect, node, provider.token(aud="other")) == LOGIN_REFUSED
                for bearer, status in ((token, 200), (cluster.secret, 200), ("wrong", 401),
                                       (provider.token(scope=scopes("tag:management")), 403),
                                       (provider.token(seconds=-900), 401)):
                    assert node.try_api("GET", "cluster", bearer=bearer)[0] == status
                assert node.try_api("GET", "whoami", bearer=cluster.secret)[0] == 401

        with IdentityProvider(authority.sign("provider", "provider", "IP:" + own), own, bind=own) as provider:
            for node in nodes:
                node.settings.update(oauth_issuer=provider.issuer, oauth_ca=authority.cert)
            leader = cluster.start()[0]
            for node in nodes:
                node.logged("may have the keys")
            try_each_node()
        leader.kill()
        cluster.wait_until_in_sync()
        try_each_node()
        assert not any("eyJ" in node.log() or cluster.secret in node.log() for node in nodes)

    run_apart(case)
