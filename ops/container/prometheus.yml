global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [rules.yml]
scrape_configs:
  - job_name: varve
    static_configs:
      - targets: ["n1:7070", "n2:7070", "n3:7070"]
