# What is wrong with a node or with the cluster, and what to do. alerts_test.yaml shows when each of them is raised.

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
            `dht status` says what is offline meanwhile. The node's log says why it ended; start it again with its data
            folder.
      - alert: DhtNoNodes
        expr: absent(up{job="dht"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus knows of no node
          description: Name the nodes' `http` addresses in the job `dht` of prometheus.yaml.
      - alert: DhtRestarts
        expr: changes(dht_start_time_seconds[30m]) > 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} ends again and again"
          description: Its log says why.
      - alert: DhtReadOnly
        expr: dht_ready{reason="readonly"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} takes no writes: its disk is full"
          description: Make room on the disk of its data folder. The node then writes again by itself.
      - alert: DhtNotReady
        expr: dht_ready{reason!="readonly"} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready: {{ $labels.reason }}"
          description: >-
            `dht status` has the whole reason. A node with a new data folder is busy until it has taken over what the
            others hold, and needs them all for that.
      - alert: DhtDamaged
        expr: dht_damaged_places > 0 or sum by (job, instance) (dht_requests_total{status="corrupt"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Records of {{ $labels.instance }} are damaged on its disk"
          description: >-
            Suspect the disk. Stop the node and say `dht fsck`, which names what is damaged; with `--repair` it is moved
            aside. Where keys have several copies the other nodes bring back what was lost.
      - alert: DhtCertificateEnds
        expr: dht_certificate_end_seconds - time() < 30 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          description: >-
            Say `dht certs` on the machine on which the cluster was made, and copy what it writes to the nodes, which read
            it by themselves. After the end nobody reaches the node any more.
      - alert: DhtClockOff
        expr: dht_clock_off_seconds > 1 or dht_clock_off_seconds < -1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} ahead of the other nodes'"
          description: >-
            Below 0 it is behind. Let the machine take the time from the network (NTP). The node serves meanwhile, but
            people read wrong times, and values may end early or late.
      - alert: DhtMapsDiffer
        expr: count by (job, cluster) (count by (job, cluster, map) (dht_map_info)) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Nodes of {{ $labels.cluster }} go by different cluster maps"
          description: >-
            `dht status` names them. Nodes that reach each other agree within seconds: look for a broken link, or say
            `dht apply` again with the newest cluster file.
      - alert: DhtKeysMisplaced
        expr: dht_misplaced_keys > 0 and delta(dht_misplaced_keys[30m]) >= 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not get rid of {{ $value }} keys that belong to other nodes"
          description: Their owners must be up, with room on their disks. `dht status` says which are not.
      - alert: DhtCopiesMissing
        expr: dht_repair_left > 0 and delta(dht_repair_left[30m]) >= 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} records that {{ $labels.instance }} knows of lack a copy"
          description: All owners must be up, with room on their disks. `dht status` says which are not.
      - alert: DhtLinkDown
        expr: sum by (job, instance) (dht_peers{state="down"}) > 0 unless on (job) up{job="dht"} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach another node, or its NATS server, and all nodes are up"
          description: >-
            `dht status` names the link. Look for a firewall, and whether the other host still has the address that
            `advertise` says in the cluster file.
      - alert: DhtSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, op, le)
          (rate(dht_request_duration_seconds_bucket{op!="keys"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One {{ $labels.op }} in a hundred takes {{ $value | humanizeDuration }} at {{ $labels.instance }}"
          description: >-
            A put waits for the disk, and with several copies for the other nodes: look at how busy their disks and
            processors are.
      - alert: DhtBusy
        expr: sum by (job, instance) (rate(dht_requests_total{status="busy"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} turns requests away: it has too many"
          description: Let clients ask less at a time, or add a node.
      - alert: DhtFiles
        expr: process_open_fds{job="dht"} / process_max_fds{job="dht"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will soon take no connections: it may open no more files"
          description: Raise `LimitNOFILE` in its unit, or `ulimit -n`, and start it again.
