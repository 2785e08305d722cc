# Alert rules for Prometheus. They expect a job named `weft` to scrape /metrics on each server (--http-port).
groups:
  - name: weft
    rules:
      - alert: WeftServerDown
        expr: up{job="weft"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot reach the Weft server {{ $labels.instance }}. Read its log."
      - alert: WeftNoServer
        expr: absent(up{job="weft"} == 1)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No Weft server is responding. Clients can neither read nor write."
      - alert: WeftNoLeader
        expr: max by (job) (weft_raft_is_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The Raft cluster has no leader, so it accepts no commits. Start the missing servers, or see Lost majority in the runbooks."
      - alert: WeftMemberUnreachable
        expr: weft_raft_connected < weft_raft_members - 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reach all members of its cluster. One more failure may stop the store. Run weft status."
      - alert: WeftFrequentElections
        expr: max by (job) (delta(weft_raft_term[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: "The Raft cluster changes its leader often. Look for a slow disk, a busy CPU or a bad network."
      # The limit is `heap`, `container` or `certificate`. A process that embeds a node exports this metric, too.
      - alert: WeftRaftNodeNearLimit
        expr: weft_raft_near_limit > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Raft node {{ $labels.node }} at {{ $labels.instance }} is near the limit of its {{ $labels.limit }}, which will stop it. Read its log, or run weft problems."
      - alert: WeftCommitsRefused
        expr: time() - weft_server_last_refusal_seconds < 300 and weft_server_last_refusal_seconds > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The store of {{ $labels.instance }} refuses commits. Its disk may be full. Run weft status."
      - alert: WeftStoreErrors
        expr: sum by (job, instance, reason) (rate(weft_server_errors_total[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Calls to the store of {{ $labels.instance }} fail with {{ $labels.reason }}. Read the server log."
      - alert: WeftOverloaded
        expr: weft_server_queued_calls > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Calls are queued at {{ $labels.instance }}. The server gets more work than it can do."
      - alert: WeftSlowCommits
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(weft_server_commit_millis_bucket[5m]))) > 500
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 commit latency at {{ $labels.instance }} is above 500 ms. Look at the disk and the network."
      - alert: WeftCredentialsNotUpdated
        expr: weft_server_credential_updates_total{outcome="failed"} > 0 unless weft_server_credential_updates_total{outcome="failed"} == weft_server_credential_updates_total{outcome="failed"} offset 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} could not use new tokens or certificates, and keeps the old ones. Read its log."
      # These cover everything that the dashboard and `weft problems` list: failing, dead and late jobs, stuck locks, hot keys and more.
      # Only a named store has the label `store`.
      - alert: WeftProblem
        expr: max by (job, store, kind, subject, collection) (weft_problems{level="error"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.subject }}{{ with $labels.collection }} in {{ . }}{{ end }}{{ with $labels.store }} of the store {{ . }}. Run weft problems --module.{{ else }}. Open the dashboard, or run weft problems.{{ end }}"
      - alert: WeftWarning
        expr: max by (job, store, kind, subject, collection) (weft_problems{level="warning", kind!="paused"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.subject }}{{ with $labels.collection }} in {{ . }}{{ end }}{{ with $labels.store }} of the store {{ . }}. Run weft problems --module.{{ else }}. Open the dashboard, or run weft problems.{{ end }}"
      - alert: WeftProblemsNotMeasured
        expr: max by (job, store) (weft_problems_measured) == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "No server can check the store{{ with $labels.store }} {{ . }}{{ end }} in time, so the alerts on its problems are blind. Run weft problems{{ if $labels.store }} --module{{ end }}."
