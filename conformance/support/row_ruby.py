"""The rows of Bunny and Kicks."""
import subprocess

from framework_columns import COLUMNS
from frameworks import Framework
from harness import need, skip


class Kicks(Framework):
    name, source = "kicks", "kicks_worker.rb"
    command = ["ruby", source]
    columns = COLUMNS
    window = 10

    def prepare(self) -> None:
        need("ruby")
        if subprocess.run(["ruby", "-e", "gem 'kicks', '3.3.0'"], capture_output=True).returncode:
            skip("Debian does not have Kicks, so run: gem install kicks -v 3.3.0")


ROWS = Kicks,
