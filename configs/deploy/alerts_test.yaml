# promtool test rules alerts_test.yaml

rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: nothing is wrong
    interval: 1m
    input_series:
      - {series: 'up{job="dht", instance="north"}', values: "1x120"}
      - {series: 'dht_start_time_seconds{job="dht", instance="north"}', values: "100x120"}
      - {series: 'dht_ready{job="dht", instance="north", reason=""}', values: "1x120"}
      - {series: 'dht_healthy{job="dht", instance="north", health="ok"}', values: "1x120"}
      - {series: 'dht_damaged_places{job="dht", instance="north"}', values: "0x120"}
      - {series: 'dht_disk_free_bytes{job="dht", instance="north"}', values: "900000000x120"}
      - {series: 'dht_disk_size_bytes{job="dht", instance="north"}', values: "2000000000x120"}
      - {series: 'dht_disk_free_bytes{job="dht", instance="east"}', values: "90000000000x120"}
      - {series: 'dht_disk_size_bytes{job="dht", instance="east"}', values: "2000000000000x120"}
      - {series: 'dht_unacknowledged_removals{job="dht", instance="north"}', values: "1x50 0x70"}
      - {series: 'dht_certificate_end_seconds{job="dht", instance="north"}', values: "100000000000x120"}
      - {series: 'dht_certificate_end_seconds{job="dht", instance="east"}', values: "2600000x120"} # in 30.1 days
      - {series: 'dht_clock_off_seconds{job="dht", instance="north"}', values: "0.2x50 7200x2 -0.2x66"} # corrected soon
      - {series: 'dht_map_info{job="dht", instance="north", cluster="a", map="1-a"}', values: "1x120"}
      - {series: 'dht_map_info{job="dht", instance="east", cluster="a", map="1-a"}', values: "1x120"}
      - {series: 'dht_map_info{job="dht", instance="other", cluster="b", map="2-b"}', values: "1x120"}
      - {series: 'dht_misplaced_keys{job="dht", instance="north"}', values: "900-10x90 0x30"} # the keys are being moved
      - {series: 'dht_repair_left{job="dht", instance="north"}', values: "0x120"}
      - {series: 'dht_peers{job="dht", instance="north", path="tcp", state="down"}', values: "0x120"}
      - {series: 'dht_request_duration_seconds_bucket{instance="north", op="get", le="0.001"}', values: "0+9x120"}
      - {series: 'dht_request_duration_seconds_bucket{instance="north", op="get", le="+Inf"}', values: "0+9x120"}
      - {series: 'dht_requests_total{job="dht", instance="north", op="get", status="found"}', values: "0+9x120"}
      - {series: 'process_open_fds{job="dht", instance="north"}', values: "100x120"}
      - {series: 'process_max_fds{job="dht", instance="north"}', values: "1000x120"}
    promql_expr_test:
      - {expr: "count by (alertname) (ALERTS)", eval_time: 100m, exp_samples: []}

  - name: each fault has its alert
    interval: 1m
    input_series:
      - {series: 'up{job="dht", instance="north"}', values: "1x120"}
      - {series: 'dht_start_time_seconds{job="dht", instance="north"}', values: "100+60x120"}
      - {series: 'dht_ready{job="dht", instance="north", reason="readonly"}', values: "0x120"}
      - {series: 'dht_ready{job="dht", instance="east", reason="busy"}', values: "0x120"}
      - {series: 'dht_healthy{job="dht", instance="north", health="bad-disk"}', values: "0x120"}
      - {series: 'dht_healthy{job="dht", instance="east", health="bad-disk"}', values: "0x120"}
      - {series: 'dht_damaged_places{job="dht", instance="north"}', values: "1x120"}
      - {series: 'dht_disk_free_bytes{job="dht", instance="north"}', values: "900000000x120"}
      - {series: 'dht_disk_size_bytes{job="dht", instance="north"}', values: "20000000000x120"}
      - {series: 'dht_unacknowledged_removals{job="dht", instance="north"}', values: "1x120"}
      - {series: 'dht_unacknowledged_removals{job="dht", instance="east"}', values: "1x120"}
      - {series: 'dht_certificate_end_seconds{job="dht", instance="north"}', values: "2500000x120"} # in 29 days
      - {series: 'dht_clock_off_seconds{job="dht", instance="north"}', values: "7200x120"}
      - {series: 'dht_clock_off_seconds{job="dht", instance="east"}', values: "-3x120"}
      - {series: 'dht_map_info{job="dht", instance="north", cluster="a", map="1-a"}', values: "1x120"}
      - {series: 'dht_map_info{job="dht", instance="east", cluster="a", map="2-b"}', values: "1x120"}
      - {series: 'dht_misplaced_keys{job="dht", instance="north"}', values: "9x120"}
      - {series: 'dht_repair_left{job="dht", instance="north"}', values: "9x120"}
      - {series: 'dht_peers{job="dht", instance="north", path="tcp", state="down"}', values: "1x120"}
      - {series: 'dht_request_duration_seconds_bucket{instance="north", op="get", le="0.3"}', values: "0+9x120"}
      - {series: 'dht_request_duration_seconds_bucket{instance="north", op="get", le="1"}', values: "0+10x120"}
      - {series: 'dht_request_duration_seconds_bucket{instance="north", op="get", le="+Inf"}', values: "0+10x120"}
      - {series: 'dht_requests_total{job="dht", instance="north", op="get", status="busy"}', values: "0+9x120"}
      - {series: 'dht_requests_total{job="dht", instance="east", op="get", status="corrupt"}', values: "_x50 1x70"}
      - {series: 'dht_queue_overdue_seconds{job="dht", instance="north", queue="mail/"}', values: "0+60x120"}
      - {series: 'dht_queue_overdue_seconds{job="dht", instance="east", queue="mail/"}', values: "0+60x120"}
      - {series: 'dht_queue_overdue_seconds{job="dht", instance="east", queue="bills/"}', values: "60x120"}
      - {series: 'process_open_fds{job="dht", instance="north"}', values: "900x120"}
      - {series: 'process_max_fds{job="dht", instance="north"}', values: "1000x120"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 100m
        exp_samples:
          - {labels: '{alertname="DhtRestarts"}', value: 1}
          - {labels: '{alertname="DhtReadOnly"}', value: 1}
          - {labels: '{alertname="DhtUnhealthy"}', value: 1}
          - {labels: '{alertname="DhtDiskLow"}', value: 1}
          - {labels: '{alertname="DhtHealed"}', value: 1}
          - {labels: '{alertname="DhtNotReady"}', value: 1}
          - {labels: '{alertname="DhtDamaged"}', value: 2}
          - {labels: '{alertname="DhtCertificateEnds"}', value: 1}
          - {labels: '{alertname="DhtClockOff"}', value: 2}
          - {labels: '{alertname="DhtMapsDiffer"}', value: 1}
          - {labels: '{alertname="DhtKeysMisplaced"}', value: 1}
          - {labels: '{alertname="DhtCopiesMissing"}', value: 1}
          - {labels: '{alertname="DhtLinkDown"}', value: 1}
          - {labels: '{alertname="DhtSlow"}', value: 1}
          - {labels: '{alertname="DhtBusy"}', value: 1}
          - {labels: '{alertname="DhtJobsOverdue"}', value: 1}
          - {labels: '{alertname="DhtFiles"}', value: 1}

  - name: a node that is down raises one alert, not one per link
    interval: 1m
    input_series:
      - {series: 'up{job="dht", instance="north"}', values: "1x120"}
      - {series: 'up{job="dht", instance="east"}', values: "1x10 0x110"}
      - {series: 'dht_peers{job="dht", instance="north", path="tcp", state="down"}', values: "0x10 1x110"}
    promql_expr_test:
      - {expr: "count by (alertname) (ALERTS{alertstate=\"firing\"})", eval_time: 11m, exp_samples: []}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="DhtNodeDown", instance="east"}', value: 1}

  - name: Prometheus has no targets
    interval: 1m
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="DhtNoNodes"}', value: 1}
