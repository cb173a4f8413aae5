"""The rows of the frameworks that reject a failed job without requeue."""
import subprocess
import sys

from framework_columns import COLUMNS, always_fails, total_outage
from frameworks import Framework
from harness import need, skip
from row_clients import FromNpm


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


class Kicks(Framework):
    name, source = "kicks", "kicks_worker.rb"
    command = ["ruby", source]
    columns = COLUMNS
    window = 10

    def prepare(self) -> None:
        need("ruby")
        if subprocess.run(["ruby", "-e", "gem 'kicks', '3.3.0'"], capture_output=True).returncode:
            skip("Debian does not have Kicks, so run: gem install kicks -v 3.3.0")


class Rascal(FromNpm):
    name, source = "rascal", "rascal_worker.js"
    command = ["node", source]
    columns = COLUMNS
    in_ci = always_fails,
