# These Prometheus alerts expect the sidecars as scrape job "ibrl". docs/how-to/monitor.md says what to do about each.
# A fault that `hypercore silence` covers fires none of them.
# The label `instance` must be the host's name in Consul.
groups:
  - name: ibrl
    rules:
      # A sidecar that has lost Consul while others have it is on the small side of a partition, and blames no peer.
      - record: ibrl:cut_off
        expr: max by (instance) (hypercore_ibrl_consul_up == 0 and on () hypercore_ibrl_consul_up == 1)

      # A dead host exports nothing, and its peers stop probing it. If no sidecar reads the whole cluster, IbrlSidecarDown names it.
      - record: ibrl:host_down
        expr: max by (node) (hypercore_ibrl_finding{scope="host",kind="no-answer"} unless on (instance) ibrl:cut_off unless on (kind, scope, level, node) hypercore_ibrl_finding_silenced)

      - record: ibrl:host_bad
        expr: ibrl:host_down or max by (node) (hypercore_ibrl_finding{scope="host",level="bad",kind!~"no-answer|workload-ports"} unless on (kind, scope, level, node) hypercore_ibrl_finding_silenced)

      # This rule suppresses the link alerts of a host that is bad as a whole, or down and silenced.
      - record: ibrl:link_of_bad_host
        expr: count by (instance, peer) (hypercore_ibrl_link_fault and on (peer) label_replace(ibrl:host_bad or hypercore_ibrl_finding_silenced{scope="host",kind="no-answer"}, "peer", "$1", "node", "(.*)") or hypercore_ibrl_link_fault and on (instance) label_replace(ibrl:host_bad, "instance", "$1", "node", "(.*)"))

      - record: ibrl:silenced_hosts_down
        expr: count by (instance) (hypercore_ibrl_finding_silenced{scope="host",kind=~"no-answer|consul-port"})

      # A sidecar that stops removes its service from Consul. Its `up` then ends, and does not become 0.
      - record: ibrl:sidecar_down
        expr: up{job="ibrl"} == 0 or (max_over_time(up{job="ibrl"}[1h]) unless on (instance) up{job="ibrl"})

      - record: ibrl:member_up
        expr: min by (node) (hypercore_ibrl_member_up unless on (instance) ibrl:cut_off)

      # A node has left if the readers of the cluster have stopped listing it. The range outlasts that of ibrl:sidecar_down.
      - record: ibrl:host_left
        expr: (max_over_time(ibrl:member_up[2h]) unless ibrl:member_up) and on () ibrl:member_up

      - record: ibrl:only_sidecar_down
        expr: ibrl:member_up == 1 and on (node) label_replace(ibrl:sidecar_down, "node", "$1", "instance", "(.*)")

      - alert: IbrlSidecarDown
        expr: ibrl:sidecar_down unless on (instance) label_replace((ibrl:host_down unless ibrl:only_sidecar_down) or ibrl:host_left or hypercore_ibrl_finding_silenced{scope="host",kind="no-answer"}, "instance", "$1", "node", "(.*)")
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The sidecar on {{ $labels.instance }} does not answer"

      - alert: IbrlNoSidecars
        expr: absent(up{job="ibrl"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus finds no sidecar"

      - alert: IbrlPacketLoss
        expr: hypercore_ibrl_loss_ratio > 0.01 unless on (instance) ibrl:link_of_bad_host unless on (instance) hypercore_ibrl_link_silenced{kind=~"loss|some-paths|flapping|no-answer|probe-port"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} loses {{ $value | humanizePercentage }} of its probes"

      - alert: IbrlBadLink
        expr: hypercore_ibrl_link_fault{fault="loss"} == 1 unless on (instance, peer) ibrl:link_of_bad_host unless on (instance, peer) hypercore_ibrl_link_silenced
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} loses packets on its link with {{ $labels.peer }}"

      - alert: IbrlSlowLink
        expr: hypercore_ibrl_link_fault{fault="slow"} == 1 unless on (instance, peer) ibrl:link_of_bad_host unless on (instance, peer) hypercore_ibrl_link_silenced
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The link between {{ $labels.instance }} and {{ $labels.peer }} is much slower than usual"

      - alert: IbrlSilentLink
        expr: hypercore_ibrl_link_fault{fault="no-answer"} == 1 unless on (instance, peer) ibrl:link_of_bad_host unless on (instance, peer) hypercore_ibrl_link_silenced
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.peer }} does not answer {{ $labels.instance }}"

      # This alert covers the kinds of fault that the three alerts above do not. It fires for both ends of the link.
      - alert: IbrlFaultyLink
        expr: max by (node, kind) (hypercore_ibrl_finding{scope="link",level="bad",kind!~"loss|slow|no-answer"} unless on (kind, scope, level, node) hypercore_ibrl_finding_silenced) unless on (node) ibrl:host_bad
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ if eq $labels.kind "not-publishing" }}The clocks of {{ $labels.node }} and its peer differ
            {{- else }}A link of {{ $labels.node }} is bad ({{ $labels.kind }}){{ end }}

      # In this alert and the next, the part after `or` is for sidecars that export only the number of faulty hosts.
      - alert: IbrlHostDown
        expr: (ibrl:host_down unless ibrl:only_sidecar_down) or (max((hypercore_ibrl_faults{kind="hosts-down"} unless on (instance) ibrl:cut_off) - on (instance) (ibrl:silenced_hosts_down or on (instance) 0 * hypercore_ibrl_faults{kind="hosts-down"})) > 0 unless on () ibrl:host_down)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ if $labels.node }}{{ $labels.node }} is down or does not answer
            {{- else }}{{ $value }} nodes are down or do not answer: `hypercore cluster top` names them{{ end }}

      # Only a wrong clock makes the kind not-publishing bad.
      # The kind of fault is not a label, so that a host has one alert, which continues if the kind changes.
      - alert: IbrlBadHost
        expr: (ibrl:host_bad unless ibrl:host_down) or (max(hypercore_ibrl_faults{kind="hosts-bad"}) > 0 unless on () hypercore_ibrl_finding{scope="host",kind!="workload-ports"})
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ if printf `hypercore_ibrl_finding{scope="host",level="bad",kind="not-publishing",node=%q}` $labels.node | query -}}
            The clock of {{ $labels.node }} is wrong
            {{- else if $labels.node }}The network of {{ $labels.node }} is bad:
            {{- range printf `max by (kind) (hypercore_ibrl_finding{scope="host",level="bad",kind!="workload-ports",node=%q})` $labels.node | query | sortByLabel "kind" }}
            {{ .Labels.kind }}{{ end }}
            {{- else }}Most links of {{ $value }} nodes are bad: `hypercore cluster top` names them{{ end }}

      - alert: IbrlBadNetwork
        expr: max by (scope, kind) (hypercore_ibrl_finding{scope=~"boundary|cluster",level="bad",kind!="workload-ports"} unless on (kind, scope, level, node) hypercore_ibrl_finding_silenced)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ if eq $labels.kind "not-publishing" }}The nodes' clocks differ{{ else -}}
            The network {{ if eq $labels.scope "cluster" }}of the whole cluster{{ else }}between groups of nodes{{ end }}
            is bad ({{ $labels.kind }}){{ end }}: `hypercore cluster top` says more

      # The links of such a node can be good, so this alert suppresses none of theirs.
      - alert: IbrlUnreachableWorkloads
        expr: max by (node) (hypercore_ibrl_finding{kind="workload-ports",level="bad"} unless on (kind, scope, level, node) hypercore_ibrl_finding_silenced)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: >-
            Other nodes cannot reach the workloads of {{ or $labels.node "several clients" }}: `hypercore cluster faults` says why

      # A sidecar exports no sample for a value that is unknown.
      - alert: IbrlNotMeasured
        expr: up{job="ibrl"} == 1 unless on (instance) hypercore_ibrl_latency_seconds{source="measured"} unless on (instance) hypercore_ibrl_link_silenced{kind="probe-port"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The latency of {{ $labels.instance }} is not measured"

      - alert: IbrlKeyConflict
        expr: max by (trust) (hypercore_ibrl_nodes{trust=~"pin-conflict|id-collision|equivocation"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} nodes are {{ $labels.trust }}: `hypercore trust list` names them"

      - alert: IbrlConsulDown
        expr: hypercore_ibrl_consul_up == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The sidecar on {{ $labels.instance }} hears nothing new from Consul: `hypercore cluster list` says why"

      # A sidecar without Consul is left to IbrlConsulDown.
      - alert: IbrlFederationDown
        expr: count(hypercore_ibrl_beacon_connected == 0 and hypercore_ibrl_beacon_configured == 1 and hypercore_ibrl_consul_up == 1)
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} sidecars have no connection to the federation server: `hypercore cluster list` says why"

      # The range bridges the moments in which one sender hands over to the next.
      - alert: IbrlMessagesNotSent
        expr: max(max_over_time(hypercore_ibrl_notification_unsent_age_seconds[1m])) > 180
        labels: { severity: critical }
        annotations:
          summary: "Messages about faults are not getting out: `hypercore notify test` says why"

      # A single sidecar has no links, and so records nothing.
      - alert: IbrlNoIncidentWriter
        expr: sum(hypercore_ibrl_incident_writer) == 0 and count(up{job="ibrl"}) > 1
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "No sidecar records incidents or sends messages: check Consul, the tokens and the clocks"

      # This alert and the following ones can fire only with placement. Nothing scrapes a controller, so plain sidecars
      # export what it publishes in its lock. Up to five of them do, so the queries use max.
      - alert: IbrlNoPlacementLeader
        expr: max(hypercore_ibrl_placement_lock_held or hypercore_ibrl_placement_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Nothing updates ranks or moves workloads: `hypercore cluster leader` says what to do"

      - alert: IbrlWorkloadDown
        expr: max by (id, workload, reason) (hypercore_ibrl_workload_down_seconds) > 60
        labels: { severity: critical }
        annotations:
          summary: "The workload {{ $labels.workload }} does not run: {{ $labels.reason }}"

      - alert: IbrlWorkloadStuck
        expr: max(hypercore_ibrl_workloads_stuck{state=~"moved-too-often|may-live"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} workloads should move and cannot: the log of the placement leader says why"

      # The wait outlasts a database's failover, and the range bridges a change of the leader.
      - alert: IbrlRanksFrozen
        expr: max by (policy) (max_over_time(hypercore_ibrl_ranks_current[2m])) == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The ranks of {{ $labels.policy }} are frozen: the log of the placement leader says why"
