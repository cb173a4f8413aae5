"""tools/search, with the real simulations and with stand-ins that fail, abort and hang."""
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from harness import BUILD, ROOT, Process, need, until

pytestmark = pytest.mark.faults
SEARCH = ROOT + "/tools/search"


def search(programs, arguments, command=SEARCH):
    done = subprocess.run([command, "--programs", programs, *arguments.split()], capture_output=True, text=True)
    return done.returncode, done.stdout + done.stderr


def stand_in(folder, name, script):
    path = Path(folder, name)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("#!/bin/bash\n" + script)
    path.chmod(0o755)


def test_plays_each_simulation():
    need(f"{BUILD}/sim_test")
    status, output = search(BUILD, "--seeds 2 --from 1 sim scenario cluster replication")
    assert (status, output.count(": 2 seeds passed, 0 failed, 0 undecided\n") >= 4) == (0, True), output


@pytest.mark.parametrize("program", ["sim_test", "scenario_test"])
def test_a_simulation_refuses_bad_flags(program):
    need(f"{BUILD}/{program}")
    for flags in ("--seeds", "--seeds 0", "--seeds 1x", "--seed -1", "--sed 1", "--from 1", "--seed 1 --from 1"):
        assert subprocess.run([f"{BUILD}/{program}", *flags.split()], capture_output=True).returncode == 2, flags


def test_refuses_what_it_cannot_do(folder):
    stand_in(folder, "sim_test", "")
    for arguments in ("sim", "--seeds 0 sim", "--seeds 1 sin", "--seeds 1 fuzz", "--seeds 1 cluster"):
        assert search(folder, arguments)[0] == 2, arguments


def test_goes_on_after_failures_and_aborts(folder):
    stand_in(folder, "sim_test", """
        for seed in $(seq $2 $(($2 + $4 - 1))); do case $seed in
          3 | 51) echo "Seed $seed fails. Replay it" ;;
          4) echo "Seed 4 is undecided. Replay it" ;;
          53) kill -KILL $$ ;;
        esac; done
        echo "0 seeds passed" """)
    status, output = search(folder, "--seeds 55 --from 1 sim")
    assert status == 1 and output.endswith("sim: 51 seeds passed, 3 failed, 1 undecided\n"), output
    assert all(f"/sim_test --seed {seed}\n" in output for seed in (3, 4, 51, 53)), output


@pytest.mark.parametrize("script", ["sleep 900", "echo '[  PASSED  ] 0 tests.'"], ids=["hang", "no_test"])
def test_a_seed_without_a_result_fails(folder, script):
    stand_in(folder, "cluster_test", script)
    status, output = search(folder, "--seeds 1 --from 7 --hang-seconds 1 cluster")
    assert status == 1 and "seed 7 fails: env TARRY_SIM_SEEDS=7-7 " in output, output


def test_fuzzes_the_other_targets_after_a_finding(folder):
    for target, script in {"bad": "echo 'Test unit written to crash-1'; exit 1", "good": ""}.items():
        stand_in(folder, f"tests/fuzz/{target}_fuzz.cc", "")
        stand_in(folder, f"build/fuzz/tests/fuzz/fuzz_{target}", "echo stat::number_of_executed_units: 5\n" + script)
    os.mkdir(folder + "/tools")
    shutil.copy(ROOT + "/tools/fuzz", folder + "/tools")
    status, output = search(folder, "--seconds 1 --jobs 1 fuzz", shutil.copy(SEARCH, folder + "/tools"))
    assert status == 1 and output.endswith(" inputs in 2 targets, 1 failed\n"), output
    assert "fuzz: bad fails: build/fuzz/tests/fuzz/fuzz_bad -timeout=20 -rss_limit_mb=4096 crash-1\n" in output


@pytest.mark.parametrize("script, status, end", [
    ("echo 3 seeds passed; echo 3 seeds passed", 0, "rabbitmq: 3 seeds passed, 0 failed"),
    ("echo 3 seeds passed; echo 'Seed 8 fails. Replay it with: again'; echo 2 seeds passed; exit 1", 1,
     "rabbitmq: seed 8 fails: again\nrabbitmq: 2 seeds passed, 1 failed"),
    ("echo 3 seeds passed; exit 2", 1, " --workers 2' --from 7 --seeds 3\nrabbitmq: 0 seeds passed, 1 failed"),
], ids=["clean", "finding", "unfinished"])
def test_counts_the_comparison_with_rabbitmq(folder, script, status, end):
    stand_in(folder, "tarrymq", "")
    stand_in(folder, "tools/compare_brokers", script)
    result, output = search(folder, "--seeds 3 --from 7 rabbitmq", shutil.copy(SEARCH, folder + "/tools"))
    assert result == status and output.endswith(end + "\n"), output


@pytest.mark.parametrize("line, status", [("", 130), ("Seed 1 fails. Replay it", 1)], ids=["clean", "finding"])
def test_an_interruption_ends_the_jobs_and_is_no_pass(folder, line, status):
    stand_in(folder, "sim_test", f"echo '{line}'; ln -s /proc/$$ $0.process; exec sleep 900")
    job = Path(folder, "sim_test.process")
    run = Process(folder + "/search.log")
    run.spawn([SEARCH, "--programs", folder, "--seeds", 2, "--from", 1, "sim"])
    until(job.exists, "the job to start")
    run.signal(signal.SIGINT)
    assert run.wait() == status and not job.exists()
    assert "Interrupted at commit " in run.log() and "sim: 0 seeds passed" in run.log()
