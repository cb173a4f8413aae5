"""A backlog in one group, and in very many, fits a small machine and keeps its order (flow-spec 43).

    tools/test tests/load/many_groups.py    # 300,000 messages, so that the index needs its file
    tools/bench manual groups               # ten million messages
"""
import pytest

import sizing
from harness import check

pytestmark = pytest.mark.load
COUNT = 300_000


@pytest.mark.parametrize("keys, order", [(1, "none"), (COUNT // 10, "keep")])
def test_f43_a_backlog_in_groups_fits_128_mib(keys, order):
    with sizing.small_broker(128) as broker:
        found = sizing.grouped_backlog(broker, COUNT, keys, order)
    check((found["received"], found["out_of_order"]) == (COUNT, 0), found)
