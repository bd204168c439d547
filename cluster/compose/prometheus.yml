global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files: [/etc/prometheus/alerts.yml]

scrape_configs:
  # For nodes with HTTPS, add `scheme` and `tls_config`: see docs/operations/https.md.
  - job_name: tiebeam
    static_configs:
      - targets: ["core-1:4000", "core-2:4000", "core-3:4000", "edge-1:4000", "edge-2:4000"]
