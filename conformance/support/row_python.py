"""The rows of pika, aio-pika and FastStream, which have no retries of their own."""
import sys

from framework_columns import COLUMNS, always_fails, exits_in_outage, kills_its_worker, total_outage
from frameworks import Framework


class Pika(Framework):
    name, source = "pika", "pika_worker.py"
    command = [sys.executable, source]
    in_ci = kills_its_worker, exits_in_outage
    columns = COLUMNS


class Faststream(Framework):
    name, source = "faststream", "faststream_app.py"
    command = [sys.executable, source]
    columns = COLUMNS
    in_ci = always_fails,
    window = 10


class AioPika(Framework):
    name, source = "aio-pika", "aio_pika_worker.py"
    command = [sys.executable, source]
    columns = COLUMNS
    in_ci = total_outage,
    window = 10


ROWS = Pika, Faststream, AioPika
