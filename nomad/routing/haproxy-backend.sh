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
case $url in
  *://*) ;;
  *) [ "${CONSUL_HTTP_SSL:-}" = true ] && url=https://$url || url=http://$url ;;
esac

# The token goes through a pipe, because every user of the host can read a command line.
health() {
  printf 'X-Consul-Token: %s\n' "${CONSUL_HTTP_TOKEN:-$(cat "${CONSUL_HTTP_TOKEN_FILE:-/dev/null}")}" |
    curl -fsS --max-time 10 -H @- ${CONSUL_CACERT:+--cacert "$CONSUL_CACERT"} \
      ${CONSUL_CLIENT_CERT:+--cert "$CONSUL_CLIENT_CERT"} ${CONSUL_CLIENT_KEY:+--key "$CONSUL_CLIENT_KEY"} \
      "$url/v1/health/service/$1"
}

# The tag of a sidecar that has stopped is out of date, so both lists leave out instances with a critical check.
backend() {
  bad=$(health "ibrl-beacon?stale&tag=network-bad") && instances=$(health "$service?stale") || return
  printf '%s\n' "$bad" "$instances" | jq -rs --arg service "$service" '
    map(map(select(all(.Checks[]; .Status != "critical")))) as [$bad, $instances]
    | "backend \($service)", "  balance roundrobin", "  option allbackups",
      ([$instances[]
        | (if (.Service.Address // "") == "" then .Node.Address else .Service.Address end) as $address
        | select(($address | test("\\A[A-Za-z0-9.:-]+\\z")) and .Service.Port > 0)
        | "\($address):\(.Service.Port)" as $at
        | (if IN(.Node.Node; $bad[].Node.Node) then " backup" else "" end) as $backup
        | "  server \($at) \($at) check init-addr libc,none\($backup)"
      ] | unique[])'
}

loaded=$(cat "$file" 2>/dev/null)
while :; do
  if wanted=$(backend) && [ "$wanted" != "$loaded" ]; then
    printf '%s\n' "$wanted" >"$file.new" && mv "$file.new" "$file" && "$@" && loaded=$wanted
  fi
  sleep 2
done
