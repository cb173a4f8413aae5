"""The rows of the clients for Node.js."""
import os

from framework_columns import COLUMNS, always_fails, slow_crash
from frameworks import Framework
from sources import npm_packages


class FromNpm(Framework):
    window = 10

    def prepare(self) -> None:
        self.environment["NODE_PATH"] = os.path.join(npm_packages("clients/npm"), "node_modules")


class Amqplib(FromNpm):
    name, source = "amqplib", "amqplib_worker.js"
    command = ["node", source]
    in_ci = slow_crash,
    columns = COLUMNS


class Rascal(FromNpm):
    name, source = "rascal", "rascal_worker.js"
    command = ["node", source]
    columns = COLUMNS
    in_ci = always_fails,


ROWS = Amqplib, Rascal
