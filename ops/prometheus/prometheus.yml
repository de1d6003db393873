# Scrapes the admin ports of three nodes. Add the section `alerting` for your Alertmanager. See docs/operating/observing.md.
global: {scrape_interval: 15s, evaluation_interval: 15s}
rule_files: [rules.yml]
scrape_configs:
  - job_name: varve
    static_configs:
      - targets: [10.0.0.1:7070, 10.0.0.2:7070, 10.0.0.3:7070]
