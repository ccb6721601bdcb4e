# This OpenTelemetry Collector configuration scrapes every sidecar in Consul's catalog, and exports the metrics by OTLP.
# Set these variables:
#   CONSUL_HTTP_ADDR   such as 127.0.0.1:8500
#   OTLP_ENDPOINT      such as http://metrics.example:4318
# The sidecars have to listen on more than loopback: docs/how-to/monitor.md has the flags, and `tls_config` for this file.
receivers:
  prometheus:
    config:
      scrape_configs:
        - job_name: ibrl
          scrape_interval: 15s
          consul_sd_configs:
            - server: ${env:CONSUL_HTTP_ADDR}
              services: [ibrl-beacon]
          relabel_configs:
            - source_labels: [__meta_consul_address]
              target_label: __address__
              replacement: "$$1:8001"
            - source_labels: [__meta_consul_address]
              regex: (.*:.*) # IPv6
              target_label: __address__
              replacement: "[$$1]:8001"
            - source_labels: [__meta_consul_node]
              target_label: instance

exporters:
  otlp_http: # Collectors before 0.144 call it otlphttp, here and below
    endpoint: ${env:OTLP_ENDPOINT}

service:
  pipelines:
    metrics:
      receivers: [prometheus]
      exporters: [otlp_http]
