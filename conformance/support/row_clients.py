"""The rows of the plain clients, which have no retries of their own. Their controls reject in the same way."""
import os
import sys

from framework_columns import COLUMNS, always_fails, exits_in_outage, kills_its_worker, slow_crash
from frameworks import Framework
from harness import need
from sources import npm_packages


class Pika(Framework):
    name, source = "pika", "pika_worker.py"
    command = [sys.executable, source]
    in_ci = kills_its_worker, exits_in_outage
    columns = COLUMNS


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


class FromNpm(Framework):
    window = 10

    def prepare(self) -> None:
        self.environment["NODE_PATH"] = os.path.join(npm_packages("clients/npm"), "node_modules")


class Amqplib(FromNpm):
    name, source = "amqplib", "amqplib_worker.js"
    command = ["node", source]
    in_ci = slow_crash,
    columns = COLUMNS
