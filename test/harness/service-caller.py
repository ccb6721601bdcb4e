"""Calls each Consul service in its arguments five times a second, without retries, and prints the outcome of each call.

Like a load balancer, it takes turns among the passing instances, and reads their list once a second.
"""
import itertools
import json
import sys
import threading
import time
import urllib.request

CALLS_PER_S = 5
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def get(url):
    with opener.open(url, timeout=5) as response:
        return response.read()


def keep_calling(service):
    for call in itertools.count():
        began = time.monotonic()
        try:
            if call % CALLS_PER_S == 0:
                instances = json.loads(get(f"http://127.0.0.1:8500/v1/health/service/{service}?passing"))
            instance = instances[call % len(instances)]
            get(f"http://{instance['Node']['Address']}:{instance['Service']['Port']}/")
            outcome = "ok"
        except Exception as error:
            outcome = f"failed {error!r}"
        sys.stdout.write(f"{service} {outcome}\n")
        sys.stdout.flush()
        time.sleep(max(0, began + 1 / CALLS_PER_S - time.monotonic()))


for name in sys.argv[1:]:
    threading.Thread(target=keep_calling, args=[name]).start()
