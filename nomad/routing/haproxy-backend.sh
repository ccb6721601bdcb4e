#!/bin/sh
# Keeps an HAProxy backend up to date with the instances of a Consul service. Instances on hosts with the tag
# network-bad are backup servers: they get requests only if no other one is left. It needs curl and jq.
#
#   haproxy-backend.sh web /etc/haproxy/web.cfg systemctl reload haproxy
#
# It reads CONSUL_HTTP_ADDR, CONSUL_HTTP_SSL, CONSUL_HTTP_TOKEN, CONSUL_HTTP_TOKEN_FILE, CONSUL_CACERT,
# CONSUL_CLIENT_CERT and CONSUL_CLIENT_KEY. If Consul does not answer, the file stays as it is.
set -u
if [ $# -lt 3 ]; then
  echo "Usage: $0 SERVICE FILE RELOAD_COMMAND..." >&2
  exit 2
fi
service=$1 file=$2
shift 2

url=${CONSUL_HTTP_ADDR:-127.0.0.1:8500}
socket=
case $url in
  unix://*) socket=${url#unix://} url=http://localhost ;;
  *://*) ;;
  *) [ "${CONSUL_HTTP_SSL:-}" = true ] && url=https://$url || url=http://$url ;;
esac

# The token goes through a pipe, because every user of the host can read a command line.
health() {
  printf 'X-Consul-Token: %s\n' "${CONSUL_HTTP_TOKEN:-$(cat "${CONSUL_HTTP_TOKEN_FILE:-/dev/null}")}" |
    curl -fsS --max-time 10 -H @- ${socket:+--unix-socket "$socket"} ${CONSUL_CACERT:+--cacert "$CONSUL_CACERT"} \
      ${CONSUL_CLIENT_CERT:+--cert "$CONSUL_CLIENT_CERT"} ${CONSUL_CLIENT_KEY:+--key "$CONSUL_CLIENT_KEY"} \
      "$url/v1/health/service/$1"
}

# The tag of a sidecar that has stopped is out of date, so both lists leave out instances with a critical check.
# HAProxy's weights end at 256, so larger ones of Consul are scaled down together.
backend() {
  bad=$(health "ibrl-beacon?stale&tag=network-bad") && instances=$(health "$service?stale") || return
  printf '%s\n' "$bad" "$instances" | jq -rs --arg service "$service" '
    map(map(select(all(.Checks[]; .Status != "critical")))) as [$bad, $instances]
    | ($instances | map({
        address: (if (.Service.Address // "") == "" then .Node.Address else .Service.Address end),
        port: (.Service.Port // 0),
        weight: (.Service.Weights[if any(.Checks[]; .Status == "warning") then "Warning" else "Passing" end] // 1),
        backup: (if IN(.Node.Node; $bad[].Node.Node) then " backup" else "" end)
      }) | unique_by([.address, .port])) as $servers
    | ([256, $servers[].weight] | max) as $most
    | "backend \($service)", "  balance roundrobin", "  option allbackups",
      ($servers[]
        | "\(.address):\(.port)" as $at
        | (.weight * 256 / $most | ceil | if . == 1 then "" else " weight \(.)" end) as $weight
        | if (.address | test("\\A[A-Za-z0-9._:-]+\\z")) and .port > 0
          then "  server \($at) \($at) check init-addr libc,none\($weight)\(.backup)"
          else "  # Left out, because its address or port is invalid: \($at[:100] | tojson)" end)'
}

loaded=$(cat "$file" 2>/dev/null)
while :; do
  if wanted=$(backend) && [ "$wanted" != "$loaded" ]; then
    printf '%s\n' "$wanted" >"$file.new" && mv "$file.new" "$file" && "$@" && loaded=$wanted
  fi
  sleep 2
done
