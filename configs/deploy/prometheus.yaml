# Scrapes three nodes and evaluates alerts.yaml. Put your nodes' http addresses in targets.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yaml]

scrape_configs:
  - job_name: dht # alerts.yaml and grafana.json select on this name
    scheme: https
    tls_config: {ca_file: ca.pem} # from the cluster's `tls` directory
    basic_auth: {username: prometheus, password_file: password}
    static_configs:
      - targets: ["north:8401", "east:8401", "west:8401"]
