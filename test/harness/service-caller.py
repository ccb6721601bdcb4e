"""Calls each service in its arguments $CALLS_PER_S times a second, without retries, and prints the outcome of each call.

Before each call, it reads which instances pass their checks, and takes the next one. A service whose name ends in
"-nomad" is in Nomad's registry, and any other is in Consul. If the name ends in "-mesh", the calls go to its Connect
proxies. The usual CONSUL_* and NOMAD_* variables apply.
"""
import functools
import http.client
import itertools
import json
import os
import ssl
import sys
import threading
import time
import urllib.request

CALLS_PER_S = int(os.environ["CALLS_PER_S"])
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Agent:
    def __init__(self, name, prefix):
        address = os.environ.get(f"{prefix}_ADDR", "127.0.0.1:8500").split("://")[-1]
        self.headers = {f"X-{name}-Token": os.environ.get(f"{prefix}_TOKEN", "")}
        self.connection = http.client.HTTPConnection(address)
        if f"{name}_CACERT" in os.environ:
            context = ssl.create_default_context(cafile=os.environ[f"{name}_CACERT"])
            context.check_hostname = False
            context.load_cert_chain(os.environ[f"{name}_CLIENT_CERT"], os.environ[f"{name}_CLIENT_KEY"])
            self.connection = http.client.HTTPSConnection(address, context=context)

    def get(self, path, may_fail=False):
        self.connection.request("GET", path, headers=self.headers)
        response = self.connection.getresponse()
        body = response.read()
        if response.status != 200 and not may_fail:
            raise RuntimeError(f"the lookup got status {response.status}")
        return json.loads(body) if response.status == 200 else {}


def passing_in_consul(consul, service, call):
    kind = "connect" if service.endswith("-mesh") else "service"
    instances = consul.get(f"/v1/health/{kind}/{service}?passing")
    if not instances:
        raise LookupError("no instance passes")
    instance = instances[call % len(instances)]
    return instance["Node"]["Address"], instance["Service"]["Port"]


@functools.cache
def client_address(nomad, client_id):
    """The test clusters register their services with a loopback address."""
    return nomad.get(f"/v1/node/{client_id}")["HTTPAddr"].split(":")[0]


def passing_in_nomad(nomad, service, call):
    instances = nomad.get(f"/v1/service/{service}")
    for offset in range(len(instances)):
        instance = instances[(call + offset) % len(instances)]
        checks = nomad.get(f"/v1/client/allocation/{instance['AllocID']}/checks", may_fail=True)
        if {check["Status"] for check in checks.values()} == {"success"}:
            return client_address(nomad, instance["NodeID"]), instance["Port"]
    raise LookupError("no instance passes")


def keep_calling(service):
    in_nomad = service.endswith("-nomad")
    agent = Agent("NOMAD", "NOMAD") if in_nomad else Agent("CONSUL", "CONSUL_HTTP")
    for call in itertools.count():
        began = time.monotonic()
        try:
            host, port = (passing_in_nomad if in_nomad else passing_in_consul)(agent, service, call)
            with opener.open(f"http://{host}:{port}/", timeout=5) as response:
                response.read()
            outcome = "ok"
        except Exception as error:
            agent.connection.close()
            outcome = f"failed {error!r}"
        sys.stdout.write(f"{service} {outcome}\n")
        sys.stdout.flush()
        time.sleep(max(0, began + 1 / CALLS_PER_S - time.monotonic()))


for name in sys.argv[1:]:
    threading.Thread(target=keep_calling, args=[name]).start()
