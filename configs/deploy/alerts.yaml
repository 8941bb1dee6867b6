# Alerts for nodes and clusters. alerts_test.yaml shows when each one fires.

groups:
  - name: dht
    rules:
      - alert: DhtNodeDown
        expr: up{job="dht"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: >-
            `dht status` shows which keys are unavailable. Check the node's log for why it stopped, then restart it
            with its data directory.
      - alert: DhtNoNodes
        expr: absent(up{job="dht"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus has no dht targets
          description: Add the nodes' `http` addresses to the job `dht` of prometheus.yaml.
      - alert: DhtRestarts
        expr: changes(dht_start_time_seconds[30m]) > 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps restarting"
          description: Check its log for the cause.
      - alert: DhtReadOnly
        expr: dht_ready{reason="readonly"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes: its disk is full"
          description: Free space on the disk of its data directory. The node then resumes writing automatically.
      - alert: DhtUnhealthy
        expr: dht_healthy{health!="not-serving"} == 0 unless on (job, instance) dht_ready{reason="readonly"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} runs, but cannot complete writes: {{ $labels.health }}"
          description: "`dht status` shows the cause. Stop no other node until it is fixed."
      - alert: DhtDiskLow
        expr: dht_disk_free_bytes < 5e9 and dht_disk_free_bytes < dht_disk_size_bytes / 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize }}B of disk space left"
          description: Free some space, add a node, or run `dht balance`. A node with a full disk refuses writes.
      - alert: DhtHealed
        expr: max by (job) (dht_unacknowledged_removals) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The cluster has removed a node that stayed down
          description: "`dht status` names it. Repair or replace the machine, then run `dht acknowledge NODE`."
      - alert: DhtNotReady
        expr: dht_ready{reason!="readonly"} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready: {{ $labels.reason }}"
          description: >-
            `dht status` shows the full reason. A node with a new data directory is busy until it has copied its records
            from the other nodes, which must all be up.
      - alert: DhtDamaged
        expr: dht_damaged_places > 0 or sum by (job, instance) (dht_requests_total{status="corrupt"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Records of {{ $labels.instance }} are damaged on its disk"
          description: Follow `dht doctor` before you stop the node, because its memory may have the last good copy.
      - alert: DhtCertificateEnds
        expr: dht_certificate_end_seconds - time() < 30 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            It has not renewed itself. Start the node that has the CA key, or run `dht certs` where that key is. Once
            the certificate has expired, the node is unreachable.
      - alert: DhtClockOff
        expr: dht_clock_off_seconds > 1 or dht_clock_off_seconds < -1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} ahead of the other nodes'"
          description: >-
            A negative value means behind. Synchronize the machine's clock (NTP). The node keeps serving, but it shows
            wrong times, and values may expire early or late.
      - alert: DhtMapsDiffer
        expr: count by (job, cluster) (count by (job, cluster, map) (dht_map_info)) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Nodes of {{ $labels.cluster }} use different cluster maps"
          description: >-
            `dht status` names them. Nodes that reach each other agree within seconds: look for a broken link, or run
            `dht apply` again with the newest cluster file.
      - alert: DhtKeysMisplaced
        expr: dht_misplaced_keys > 0 and delta(dht_misplaced_keys[30m]) >= 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot move {{ $value }} keys to their owners"
          description: Their owners must be up, with free disk space. `dht status` shows which are not.
      - alert: DhtCopiesMissing
        expr: dht_repair_left > 0 and delta(dht_repair_left[30m]) >= 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} records on {{ $labels.instance }} are missing a copy"
          description: All owners must be up, with free disk space. `dht status` shows which are not.
      - alert: DhtLinkDown
        expr: sum by (job, instance) (dht_peers{state="down"}) > 0 unless on (job) up{job="dht"} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach another node or its NATS server, although all nodes are up"
          description: >-
            `dht status` names the link. Check the firewall, and whether the other host still has its `advertise`
            address from the cluster file.
      - alert: DhtSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, op, le)
          (rate(dht_request_duration_seconds_bucket{op!="keys"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 latency of {{ $labels.op }} is {{ $value | humanizeDuration }} at {{ $labels.instance }}"
          description: >-
            A put waits for the disk, and with several copies for the other nodes: check their disk and
            CPU load.
      - alert: DhtBusy
        expr: sum by (job, instance) (rate(dht_requests_total{status="busy"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects requests: it is overloaded"
          description: Reduce the clients' concurrency, or add a node.
      - alert: DhtJobsOverdue
        expr: max by (job, queue) (dht_queue_overdue_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job of {{ $labels.queue }} has been due for {{ $value | humanizeDuration }}"
          description: Its workers have stopped, or are too few. `dht work PREFIX` counts the jobs.
      - alert: DhtFiles
        expr: process_open_fds{job="dht"} / process_max_fds{job="dht"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is near its limit of open files, and will refuse connections"
          description: Raise `LimitNOFILE` in its unit, or `ulimit -n`, and restart it.
