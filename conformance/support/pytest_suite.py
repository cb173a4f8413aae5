"""Runs a suite that is written for pytest, and tells each of its tests to a Report."""
import json
import os
import sys
import xml.etree.ElementTree
from pathlib import Path

import sources
from harness import check

HERE = os.path.dirname(os.path.abspath(__file__))


def run(report, tree, tests, skips, environment=None, python_path=()):
    """`tests`: options and paths below `tree`, which is in the report's folder; `skips`: the name of the skip list."""
    # A suite without settings of its own finds these empty ones before ours, wherever the temporary folder is.
    Path(report.folder, "pytest.ini").write_text("[pytest]\n")
    result = os.path.join(tree, "result.xml")
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    status, output = sources.run_suite(
        report, [sys.executable, "-m", "pytest", "-q", "--no-header", "--tb=short", "--rootdir", tree, "--confcutdir", tree,
                 "-p", "no:cacheprovider", "-p", "no:xdist", "-p", "no:timeout", "-p", "pytest_skips",
                 "--junitxml", result, "-W", "ignore", *tests],
        cwd=tree, env=dict(inherited, PYTHONPATH=os.pathsep.join([tree, HERE, *python_path]),
                           SKIP_LIST=json.dumps(sources.skip_list(skips)), **(environment or {})))
    ending = "ended with %d: %s" % (status, output[-600:])
    check(os.path.exists(result), ending)
    for case in xml.etree.ElementTree.parse(result).getroot().iter("testcase"):
        name = "%s.%s" % (case.get("classname").rpartition(".")[2], case.get("name"))
        bad = case.find("failure") if case.find("failure") is not None else case.find("error")
        skipped = case.find("skipped")
        if bad is not None:
            report.say("FAIL", name, bad.get("message"))
        elif skipped is not None:
            report.say("SKIP", name, skipped.get("message"))
        else:
            report.say("PASS", name)
    check(status == 0 or report.count("FAIL"), ending)
    check(report.count("PASS"), "no test of the suite has passed")
