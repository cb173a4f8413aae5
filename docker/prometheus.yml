# The broker's metrics port needs no login, so only the compose network can reach it.
global: {scrape_interval: 10s}
rule_files: [prometheus-alerts.yml]
scrape_configs:
  - job_name: tarrymq
    metrics_path: /metrics/per-object
    static_configs: [{targets: ["tarrymq:15692"]}]
