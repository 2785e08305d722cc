"""The peer of `raft-throughput`: a node of PySyncObj with a replicated dictionary, `pysyncobjNode.py {self, others}`.

Reads loads from standard input, one JSON object per line, and prints what each reached. Its periods are tuned: with the
defaults, a command waits for the next of ten messages a second.
"""
import json
import os
import sys
import threading
import time

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf
from pysyncobj.batteries import ReplDict

KEYS = 100

options = json.loads(sys.argv[1])
values = ReplDict()
tuned = SyncObjConf(
    commandsQueueSize=200_000, appendEntriesPeriod=0.005, autoTickPeriod=0.002, raftMinTimeout=0.4, raftMaxTimeout=1.4
)
node = SyncObj(options["self"], options["others"], tuned, consumers=[values])
while not node.isReady():
    time.sleep(0.02)
time.sleep(0.5)
print(json.dumps({"isLeader": bool(node._isLeader())}), flush=True)


def run(outstanding, valueBytes, seconds):
    # Random bytes, because PySyncObj compresses what it sends.
    commands = [os.urandom(valueBytes) for _ in range(KEYS)]
    times, done, failed, left, over = [], 0, 0, outstanding, threading.Event()
    start = time.perf_counter()

    def propose():
        begun = time.perf_counter()

        def answered(_, reason):
            nonlocal done, failed, left
            now = time.perf_counter()
            if reason == FAIL_REASON.SUCCESS:
                if done % 16 == 0:
                    times.append(now - begun)
                done += 1
            else:
                failed += 1
            if now < start + seconds:
                propose()
            else:
                left -= 1
                if left == 0:
                    over.set()

        values.set(done % KEYS, commands[done % KEYS], callback=answered)

    for _ in range(outstanding):
        propose()
    over.wait(seconds + 20)
    spent = time.perf_counter() - start
    times.sort()
    return {"perSecond": done / spent, "p50Micros": times[len(times) // 2] * 1e6 if times else 0, "failed": failed}


for line in sys.stdin:
    print(json.dumps(run(**json.loads(line))), flush=True)
os._exit(0)
