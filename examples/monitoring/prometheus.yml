# Scrapes the three nodes that `meridian init` sets up on one machine. docs/console.md has the steps.
# Put this file beside ca.crt: its paths are relative to it.

global:
  scrape_interval: 5s

scrape_configs:
  - job_name: meridian
    # For a demo, or a cluster without [security], remove scheme, tls_config and basic_auth.
    scheme: https
    tls_config:
      ca_file: ca.crt
    basic_auth:
      username: prometheus
      password_file: prometheus.password
    static_configs:
      # The `http` address of each node. A demo has all its nodes at one address.
      - targets: ["127.0.0.1:8441", "127.0.0.1:8442", "127.0.0.1:8443"]
