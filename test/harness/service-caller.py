"""Calls each service in its arguments $CALLS_PER_S times a second, and prints the outcome of each call.

It knows only what the registry returns. Before each call, it asks Consul for the passing instances, and takes the next one,
without retries. The usual CONSUL_* and NOMAD_* variables apply. The ending of a service's name changes that:

  mesh       The calls go to the service's Connect proxies.
  proxied    The list of instances is up to 5 s old, as in a load balancer.
  routed     The calls go to Traefik on port 8088, which finds the instances itself.
  unchecked  Consul cannot tell which instances work, so a failed call is retried on the others.
  nomad      The service is in Nomad's registry, which lists failing instances too. A call needs /healthy, and is retried.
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

    def get(self, path):
        self.connection.request("GET", path, headers=self.headers)
        response = self.connection.getresponse()
        body = response.read()
        if response.status != 200:
            raise RuntimeError(f"the lookup got status {response.status}")
        return json.loads(body)


def urls_in_consul(consul, service):
    kind = "connect" if service.endswith("-mesh") else "service"
    # A restarted server can lead while it still replays its Raft log. A default read then returns an old catalog.
    instances = consul.get(f"/v1/health/{kind}/{service}?passing&consistent")
    return [f"http://{one['Node']['Address']}:{one['Service']['Port']}/" for one in instances]


@functools.cache
def client_address(nomad, client_id):
    """The test clusters register their services with a loopback address."""
    return nomad.get(f"/v1/node/{client_id}")["HTTPAddr"].split(":")[0]


def urls_in_nomad(nomad, service):
    instances = nomad.get(f"/v1/service/{service}")
    return [f"http://{client_address(nomad, one['NodeID'])}:{one['Port']}/healthy" for one in instances]


def request(urls, call, retries):
    tries = len(urls) if retries else min(1, len(urls))
    errors = []
    for offset in range(tries):
        try:
            with opener.open(urls[(call + offset) % len(urls)], timeout=5) as response:
                response.read()
            return "retried ok" if errors else "ok"
        except Exception as error:
            errors.append(error)
    return f"failed {', '.join(map(repr, errors or [LookupError('no instance passes')]))}"


def keep_calling(service):
    in_nomad = service.endswith("-nomad")
    agent = Agent("NOMAD", "NOMAD") if in_nomad else Agent("CONSUL", "CONSUL_HTTP")
    urls = []
    for call in itertools.count():
        began = time.monotonic()
        try:
            if service.endswith("routed"):
                urls = [urllib.request.Request("http://127.0.0.1:8088/", headers={"Host": service})]
            elif not service.endswith("proxied") or call % (5 * CALLS_PER_S) == 0:
                urls = (urls_in_nomad if in_nomad else urls_in_consul)(agent, service)
            outcome = request(urls, call, retries=in_nomad or service.endswith("unchecked"))
        except Exception as error:
            agent.connection.close()
            outcome = f"failed {error!r}"
        sys.stdout.write(f"{service} {outcome}\n")
        sys.stdout.flush()
        time.sleep(max(0, began + 1 / CALLS_PER_S - time.monotonic()))


for name in sys.argv[1:]:
    threading.Thread(target=keep_calling, args=[name]).start()
