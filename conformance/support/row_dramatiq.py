"""The row of Dramatiq."""
from framework_columns import COLUMNS
from frameworks import PYTHON, TaskQueue


class Dramatiq(TaskQueue):
    name, source, queue, dead_letter_queue = "dramatiq", "dramatiq_actors.py", "default", "default.XQ"
    command = [*PYTHON, "-m", "dramatiq", "dramatiq_actors", "--processes", "1", "--threads", "4"]
    columns = COLUMNS
    window = 12
