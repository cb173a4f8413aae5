"""The row of RabbitMQ's Java client."""
from framework_columns import COLUMNS, always_fails
from frameworks import Framework
from harness import need


class Java(Framework):
    name, source = "java", "Worker.java"
    command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "Worker"]
    in_ci = always_fails,
    columns = COLUMNS

    def prepare(self) -> None:
        jars = [f"/usr/share/java/{name}.jar" for name in ("amqp-client", "slf4j-api", "slf4j-nop")]
        need("javac", *jars)
        self.environment["CLASSPATH"] = ":".join([".", *jars])
        self.run("javac", "-J-XX:TieredStopAtLevel=1", self.source)


ROWS = Java,
