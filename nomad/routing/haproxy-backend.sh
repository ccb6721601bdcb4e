#!/bin/sh
# Keeps an HAProxy backend up to date with the instances of a Consul service. Instances on bad nodes are backup servers:
# they get requests only if no other one is left. It needs curl and jq.
#
# A node is bad if it has the tag network-bad, or if `hypercore cluster route` leaves it out. That command verifies the
# signed records of the node's peers, so it also knows a node that cannot reach Consul's servers to set its own tag.
#
#   haproxy-backend.sh web /etc/haproxy/web.cfg systemctl reload haproxy
#
# It reads CONSUL_HTTP_ADDR, CONSUL_HTTP_SSL, CONSUL_HTTP_TOKEN, CONSUL_HTTP_TOKEN_FILE, CONSUL_CACERT,
# CONSUL_CLIENT_CERT and CONSUL_CLIENT_KEY. If Consul does not answer, the file stays as it is. HYPERCORE is the path
# of the command, and HYPERCORE_FLAGS has more flags for it, such as --consul on a node without a sidecar.
# With ACLs, the sidecar needs NOMAD_TOKEN or IBRL_API_TOKEN_FILE. Without one, the command reads everything from Consul.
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

hypercore=${HYPERCORE:-hypercore}
work=$(mktemp -d) && mkfifo "$work/route" || exit
router= pause=0
trap 'kill $router 2>/dev/null; rm -rf "$work"' EXIT
trap 'exit 143' HUP INT TERM
if ! command -v "$hypercore" >/dev/null; then
  echo "Cannot find $hypercore. A bad node that cannot reach Consul's servers will keep getting requests." >&2
  hypercore=
fi

# Keeps the command's last line in a file. If the command ends, it is started again after 30 s.
follow_route() {
  [ -n "$hypercore" ] && ! kill -0 "$router" 2>/dev/null || return 0
  router= pause=$((pause - 1))
  [ $pause -lt 0 ] || return 0
  # shellcheck disable=SC2086
  "$hypercore" cluster route "$service" --watch --json ${HYPERCORE_FLAGS:-} >"$work/route" &
  router=$! pause=15
  {
    while IFS= read -r line; do
      printf '%s\n' "$line" >"$work/new" && mv "$work/new" "$work/last"
    done <"$work/route"
    rm -f "$work/last"
  } &
}

# Without ?stale, a server that has just restarted cannot respond with old instances.
# The tag of a sidecar that has stopped is out of date, so both lists leave out instances with a critical check.
# HAProxy's weights end at 256, so larger ones of Consul are scaled down together.
backend() {
  tagged=$(health "ibrl-beacon?tag=network-bad") && instances=$(health "$service") || return
  avoided=$(jq -c '[.leftOut[]?.node]' "$work/last" 2>/dev/null) || avoided=
  printf '%s\n' "$tagged" "$instances" | jq -rs --arg service "$service" --argjson avoided "${avoided:-[]}" '
    map(map(select(all(.Checks[]; .Status != "critical")))) as [$tagged, $instances]
    | ($instances | map({
        address: (if (.Service.Address // "") == "" then .Node.Address else .Service.Address end),
        port: (.Service.Port // 0),
        weight: (.Service.Weights[if any(.Checks[]; .Status == "warning") then "Warning" else "Passing" end] // 1),
        backup: (if IN(.Node.Node; $tagged[].Node.Node, $avoided[]) then " backup" else "" end)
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
  follow_route
  if wanted=$(backend) && [ "$wanted" != "$loaded" ]; then
    printf '%s\n' "$wanted" >"$file.new" && mv "$file.new" "$file" && "$@" && loaded=$wanted
  fi
  sleep 2
done
