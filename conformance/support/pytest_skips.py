"""A pytest plugin: skips the tests of $SKIP_LIST (JSON: patterns of node ids, reasons), and fails if an entry fits none."""
import fnmatch
import json
import os

import pytest


def pytest_collection_modifyitems(config, items):
    for pattern, reason in json.loads(os.environ["SKIP_LIST"]):
        # "[" is part of a node id here, not a set of characters.
        fits = [i for i in items if fnmatch.fnmatchcase(i.nodeid, pattern.replace("[", "[[]"))]
        if not fits:
            raise pytest.UsageError("%s of the skip list fits no test" % pattern)
        for item in fits:
            item.add_marker(pytest.mark.skip(reason=reason))
