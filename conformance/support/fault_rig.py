"""The headers that frameworks give to failed messages, and a program that publishes them and acts on them.

The headers are those that the sources of MassTransit, NServiceBus, Spring AMQP and Spring Cloud Stream write.
"""
import collections
import urllib.parse

import pika
from harness import until

FAILED_MS = 1_700_000_000_123
DOTNET, JAVA = "System.TimeoutException: no answer", "java.net.ConnectException: Connection refused"
FRAME = "   at Shop.Charge.Consume(ConsumeContext`1 context)"


def masstransit(path):
    return {"MT-Reason": "fault", "MT-Fault-ExceptionType": "System.TimeoutException", "MT-Fault-Message": "no answer",
            "MT-Fault-StackTrace": FRAME, "MT-Fault-Timestamp": "2023-11-14T22:13:20.1234567Z",
            "MT-Fault-InputAddress": f"rabbitmq://mq:5673/{path}?durable=false", "MT-Fault-RetryCount": 3,
            "MT-Redelivery-Count": 2}


def nservicebus(queue):
    return {"NServiceBus.FailedQ": queue, "NServiceBus.TimeOfFailure": "2023-11-14 22:13:20:123456 Z",
            "NServiceBus.ExceptionInfo.ExceptionType": "System.TimeoutException",
            "NServiceBus.ExceptionInfo.Message": "no answer", "NServiceBus.Retries.Timestamp": "2023",
            "NServiceBus.ExceptionInfo.StackTrace": f"{DOTNET}\r\n{FRAME}"}


def spring(exchange, key):
    trace = ("org.springframework.amqp.rabbit.support.ListenerExecutionFailedException: Listener threw exception\n"
             + "\tat org.springframework.A.b(A.java:1)\n" * 200 + f"Caused by: {JAVA}\n\t... 9 more\n")
    return {"x-exception-stacktrace": trace, "x-exception-message": "Connection refused",
            "x-original-exchange": exchange, "x-original-routingKey": key}


class App:
    def __init__(self, broker, login="guest:guest"):
        self.broker, self.login = broker, login
        self.connect()

    def connect(self):
        url = self.broker.url.replace("guest:guest", self.login)
        self.channel = pika.BlockingConnection(pika.URLParameters(url)).channel()
        self.channel.tx_select()

    def restart(self, end):
        end()
        self.broker.start()
        self.connect()

    def declare(self, *queues, exchange=None):
        for queue in queues:
            self.channel.queue_declare(queue, durable=True)
            if exchange:
                self.channel.exchange_declare(exchange, "fanout", durable=True)
                self.channel.queue_bind(queue, exchange)

    def publish(self, key, headers, exchange="", bodies=("job",), **more):
        for body in bodies:
            self.channel.basic_publish(exchange, key, body, pika.BasicProperties(
                delivery_mode=2, headers={"own": 1, **headers}, **more))
        self.channel.tx_commit()

    def dead(self):
        counts = collections.Counter()
        for row in self.broker.api("failures")["causes"]:
            counts[row["queue"]] += row["dead"]
        return dict(counts)

    def found(self, **query):
        return self.broker.api("messages/%2F?" + urllib.parse.urlencode({"limit": 500, **query}))["items"]

    def ready(self):
        return sorted(message["stored_in"] for message in self.found(state="ready"))

    def ended(self, number):
        until(lambda: self.broker.api(f"redrives/{number}")["state"] != "running", "the redrive ends")
        return self.broker.api(f"redrives/{number}")

    def act(self, action, **body):
        answer = self.broker.api("messages/%2F/" + action, body)
        assert all(self.ended(number)["state"] == "completed" for number in answer["redrives"])
        return answer

    def redrive(self, queue, **body):
        return self.ended(self.broker.api(f"queues/%2F/{queue}/redrive", body)["id"])
