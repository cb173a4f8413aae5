"""A retry or redrive sends a message only where its publisher could have sent it, or where it died (retry-spec 52).

Run it with `tools/test conformance/security/origins.py`.
"""
import pika
import pytest
from fault_rig import App, masstransit, nservicebus, spring
from harness import Http, until
from harness.client import Client

pytestmark = pytest.mark.details


def death(queue, exchange="", key=None):
    return {"x-death": [{"queue": queue, "reason": "rejected", "count": 1, "exchange": exchange,
                         "routing-keys": [queue if key is None else key]}]}


# Each queue is bound to an exchange of its name, which Spring's headers name.
CLAIMS = {"x-death": death, "nservicebus": nservicebus, "masstransit": masstransit,
          "spring": lambda queue: spring(queue, "k"), "spring-default": lambda queue: spring("", queue)}


@pytest.fixture
def app(broker):
    app = App(broker.start())
    for name in "billing", "shipping", "errors":
        app.declare(name, exchange=name)
    return app


def service(app, name, write="errors", read=None):
    app.broker.api(f"users/{name}", {"password": "secret", "tags": "management"}, "PUT")
    rights = {"configure": "", "write": f"^({write})$", "read": f"^({name if read is None else read})$"}
    app.broker.api(f"permissions/%2F/{name}", rights, "PUT")
    return App(app.broker, f"{name}:secret")


def depth(app, queue):
    return app.channel.queue_declare(queue, passive=True).method.message_count


def take(app, queue):
    """Removes all messages, and returns their headers by their bodies."""
    taken = {}
    while (got := app.channel.basic_get(queue, auto_ack=True))[0]:
        taken[got[2].decode()] = got[1].headers
    return taken


def publish_all(publisher, exchange="errors", **more):
    """Publishes each kind of claim for both services' queues, with the kind as the body."""
    for kind, claim in CLAIMS.items():
        for queue in "billing", "shipping":
            publisher.publish("error", claim(queue) | more, exchange, [kind])


def send_back(app, queue="errors"):
    return app.redrive(queue, filter={"stored_in": queue})


def test_each_service_gets_its_own_failures_back_from_a_shared_queue(app):
    for name in "billing", "shipping":
        publish_all(service(app, name))
        app.broker.api(f"users/{name}", None, "DELETE")
    app.restart(app.broker.kill)
    assert app.dead() == {"billing": 4, "shipping": 4, "errors": 8}
    answer = app.act("retry", filter={"reason": "error_queue"})
    assert answer["affected"] == 8 and "leaves 8 messages whose headers name a queue" in answer["summary"]
    assert app.broker.api("queues/%2F/errors/redrive", {"dry_run": True})["matched"] == 2
    ended = send_back(app)
    assert ended["moved"] == 2 and "leaves 10 messages" in ended["reason"]
    assert [depth(app, queue) for queue in ("billing", "shipping", "errors")] == [5, 5, 10]
    assert app.redrive("errors", target="billing")["moved"] == 10
    assert len(app.found(state="ready", exchange="errors", routing_key="error")) == 10


def test_only_the_rights_at_the_publish_count(app):
    publish_all(service(app, "billing"))
    service(app, "billing", write=".*", read="shipping")
    send_back(app)
    assert (sorted(take(app, "billing")), take(app, "shipping")) == (sorted(CLAIMS), {})


@pytest.mark.parametrize("write, billing", [("errors|amq.default", 5), ("errors|shipping", 0)])
def test_a_publisher_that_could_have_sent_it_there_needs_no_right_to_read(app, write, billing):
    publish_all(service(app, "gateway", write))
    send_back(app)
    assert (sorted(take(app, "shipping")), depth(app, "billing")) == (sorted(CLAIMS), billing)


@pytest.mark.parametrize("write, moved", [("errors|amq.direct", 1), ("errors|amq.fanout", 0)])
def test_the_route_that_the_headers_name_counts_if_the_publisher_may_use_it(app, write, moved):
    app.channel.queue_bind("shipping", "amq.direct", "parcels")
    gateway = service(app, "gateway", write)
    for key in "parcels", "other":
        gateway.publish("", death("shipping", "amq.direct", key), "errors")
    assert app.redrive("errors")["moved"] == moved


@pytest.mark.parametrize("as_is", [False, True])
def test_rights_end_at_their_vhost_unless_an_administrator_moves_messages_as_they_are(app, as_is):
    app.broker.api("vhosts/tenant", {}, "PUT")
    app.broker.api("permissions/tenant/guest", {"configure": ".*", "write": ".*", "read": ".*"}, "PUT")
    app.broker.api("queues/tenant/out", {}, "PUT")
    for claim in death, nservicebus:
        app.broker.api("exchanges/tenant/amq.default/publish", {
            "routing_key": "out", "payload": "", "payload_encoding": "string",
            "properties": {"headers": claim("billing")}})
    app.broker.api("parameters/shovel/%2F/s", {"value": {
        "src-uri": "amqp:///tenant", "src-queue": "out", "dest-uri": "amqp://", "dest-queue": "errors",
        "dest-as-is": as_is}}, "PUT")
    until(lambda: depth(app, "errors") == 2, "the messages have arrived")
    assert send_back(app)["moved"] == (2 if as_is else 0)


def test_a_later_binding_or_queue_gives_a_message_no_other_origin(app):
    app.declare("audit_error", exchange="audit_error")
    billing = service(app, "billing", "errors|audit_error")
    billing.publish("error", spring("billing", "k"), "errors")
    billing.publish("error", masstransit("billing"), "audit_error")
    app.channel.queue_unbind("billing", "billing")
    app.channel.queue_bind("shipping", "billing")
    app.declare("audit")
    answer = app.act("retry", filter={"reason": "error_queue"})
    assert answer["affected"] == 0 and "leaves 2 messages whose headers" in answer["summary"]


def test_a_client_cannot_write_its_own_proof(app):
    billing = service(app, "billing")
    for note in ["shipping"], "shipping", None:
        for claim in death, nservicebus:
            billing.channel.basic_publish("errors", "", "", pika.BasicProperties(
                headers={"x-tarry-origins": note, **claim("shipping")}))
    billing.channel.tx_commit()
    assert send_back(app)["moved"] == 0 and depth(app, "errors") == 6


def test_consumers_and_the_api_see_the_headers_as_published(app):
    billing = service(app, "billing")
    sent = [{"own": 1, **claim(queue)} for claim in (death, nservicebus) for queue in ("billing", "shipping")]
    for headers in sent:
        billing.publish("", headers, "errors", content_type="text/plain", content_encoding="utf-8", type="job")
    got = app.broker.api("queues/%2F/errors/get", {"count": 9, "ackmode": "ack_requeue_true", "encoding": "auto"})
    assert [message["properties"]["headers"] for message in got] == sent
    assert [message["properties"]["headers"] in sent for message in app.found(state="any")] == [True] * 4
    assert app.channel.basic_get("errors", auto_ack=True)[1].headers == sent[0]
    deliveries = app.channel.consume("errors")
    for headers in sent[1:]:
        properties = next(deliveries)[1]
        assert (properties.headers, properties.type) == (headers, "job")


def over_http(app):
    service(app, "billing")
    for queue in "billing", "shipping":
        Http(app.broker.http, "billing:secret").api("exchanges/%2F/errors/publish", {
            "routing_key": "", "payload": "", "payload_encoding": "string", "properties": {"headers": death(queue)}})


def as_a_run_of_equal_publishes(app):
    billing = service(app, "billing")
    channel = billing.channel.connection.channel()
    for queue in "shipping", "shipping", "shipping", "billing":   # pika's inner channel sends them in one write.
        channel._impl.basic_publish("errors", "", b"job", pika.BasicProperties(headers=death(queue)))
    until(lambda: channel.queue_declare("errors", passive=True).method.message_count == 4, "all have arrived")


def with_a_body_in_a_file(app):
    billing = service(app, "billing")
    for queue in "billing", "shipping":
        billing.publish("", death(queue), "errors", [bytes(3 << 20)])


def by_way_of(app, **more):
    """Publishes to the exchange `way`, from which the caller has laid a way to the queue `errors`."""
    billing = service(app, "billing", "way")
    for queue in "billing", "shipping":
        billing.publish("", death(queue) | more, "way")


def after_a_delay(app):
    app.channel.exchange_declare("way", "x-delayed-message", arguments={"x-delayed-type": "fanout"})
    app.channel.queue_bind("errors", "way")
    by_way_of(app, **{"x-delay": 1, "BCC": ["other"]})


def after_a_redrive(app):
    app.declare("way", exchange="way")
    by_way_of(app)
    app.redrive("way", target="errors")


def through_a_shovel(app, **more):
    app.declare("way", exchange="way")
    app.broker.api("parameters/shovel/%2F/s", {"value": {
        "src-uri": "amqp://", "src-queue": "way", "dest-uri": "amqp://", "dest-queue": "errors", **more}}, "PUT")
    by_way_of(app)


def through_a_shovel_that_adds_headers(app):
    through_a_shovel(app, **{"dest-add-forward-headers": True})


def declare_stream(app):
    app.channel.queue_declare("way", durable=True, arguments={"x-queue-type": "stream"})
    app.channel.exchange_declare("way", "fanout")
    app.channel.queue_bind("way", "way")


def through_a_fed_queue(app):
    declare_stream(app)
    app.channel.queue_delete("errors")
    app.channel.queue_declare("errors", durable=True, arguments={"x-stream-source": "way"})
    by_way_of(app)


@pytest.mark.parametrize("arrive", [
    over_http, as_a_run_of_equal_publishes, with_a_body_in_a_file, after_a_delay, after_a_redrive, through_a_shovel,
    through_a_shovel_that_adds_headers, through_a_fed_queue], ids=lambda way: way.__name__)
def test_no_way_into_a_queue_makes_headers_credible(app, arrive):
    arrive(app)
    until(lambda: depth(app, "errors") >= 2, "the messages have arrived")
    assert app.redrive("errors")["moved"] == 1
    assert (depth(app, "billing"), depth(app, "shipping")) == (1, 0)


def test_a_replay_follows_only_credible_headers(app):
    declare_stream(app)
    by_way_of(app)
    ended = app.ended(app.broker.api("queues/%2F/way/replay", {})["id"])
    assert ended["moved"] == 1 and "leaves 1 message whose headers" in ended["reason"]
    assert (depth(app, "billing"), depth(app, "shipping")) == (1, 0)


@pytest.mark.parametrize("claim", [death, nservicebus])
def test_a_message_goes_back_to_where_it_really_died_whatever_it_claimed(app, claim):
    app.declare("kept")
    app.channel.queue_declare("full", arguments={"x-max-length": 0, "x-dead-letter-exchange": "errors"})
    app.channel.queue_bind("full", "amq.fanout")
    service(app, "billing", "amq.fanout").publish("", claim("shipping"), "amq.fanout")
    until(lambda: app.dead() == {"full": 1}, "it is a dead letter")
    app.redrive("errors", target="kept")
    app.channel.queue_delete("full")
    app.declare("full")
    assert app.redrive("kept")["moved"] == 1 and depth(app, "full") == 1


def test_a_second_x_death_does_not_outrank_the_brokers(app):
    app.channel.queue_declare("full", arguments={"x-max-length": 0, "x-dead-letter-exchange": "errors"})
    app.channel.queue_bind("full", "amq.fanout")
    service(app, "billing", "amq.fanout")
    pieces = []
    pika.data.encode_table(pieces, death("shipping"))
    entries = b"".join(pieces)[4:] * 2
    client = Client(app.broker.amqp, user="billing", password="secret")
    client.send("amq.fanout", "", flags=1 << 13, properties=len(entries).to_bytes(4, "big") + entries)
    assert until(app.dead, "it is a dead letter") == {"full": 1}
