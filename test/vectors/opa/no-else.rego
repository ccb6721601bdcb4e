# This policy has no verdict for a node whose latency is unknown. OPA 1.17.0 built bundle.tar.gz with:
#
#   opa build -t wasm -e ibrl/verdicts no-else.rego
package ibrl

verdicts := [{"pass": c.latencyUs < 20000, "score_ppm": 500000, "reason": ""} | some c in input.candidates]
