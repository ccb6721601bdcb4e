#!/bin/sh
# Runs a program once when an incident becomes bad, and once when it first ends. It is a handler for `consul watch`,
# which reports every write. It needs jq.
#
#   consul watch -type=keyprefix -prefix=ibrl/v1/incidents/dc1/list/ -shell=false \
#     on-incident.sh /var/lib/ibrl-told mail -s "Network incident" root
#
# The program reads one line such as "firing 5f3a9c21: node-3 loses packets." on its standard input. The state file
# lists what has been told. If the program fails, the next write to an incident runs it again.
set -u
if [ $# -lt 2 ]; then
  echo "Usage: $0 STATE_FILE PROGRAM..." >&2
  exit 2
fi
state=$1
shift
touch "$state" || exit

jq -r --rawfile state "$state" '
  ($state | split("\n")) as $told
  | .[]? | (.Value | @base64d | fromjson | .incident | objects)?
  | select(.id | strings | test("\\A[0-9a-f]{8}\\z"))
  | (if .until != null then select(IN("firing \(.id)"; $told[])) | "resolved \(.id)"
     else select(.level == "bad" and .silenced != true and .partOf == null) | "firing \(.id)" end) as $event
  | select(IN($event; $told[]) | not)
  | "\($event): \(.text | tostring | gsub("[[:cntrl:]]"; " "))"' |
  while IFS= read -r line; do
    printf '%s\n' "$line" | "$@" && printf '%s\n' "${line%%:*}" >>"$state"
  done
