# Each alert is silent while all is well, and fires after its problem. Run: promtool test rules alerts.test.yaml
rule_files: [alerts.yaml]
tests:
  - input_series:
      - { series: 'up{job="weft",instance="a"}', values: 1 1 0x20 }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftServerDown, eval_time: 1m }
      - alertname: WeftServerDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: weft, instance: a, severity: warning }
            exp_annotations:
              summary: "Prometheus cannot reach the Weft server a. Read its log."
  - input_series:
      - { series: 'up{job="weft",instance="a"}', values: 1 1 0x20 }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftNoServer, eval_time: 1m }
      - alertname: WeftNoServer
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "No Weft server is responding. Clients can neither read nor write."
  - input_series:
      - { series: 'weft_raft_is_leader{job="weft",instance="a"}', values: 1 1 0x20 }
      - { series: 'weft_raft_is_leader{job="weft",instance="b"}', values: 0x22 }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftNoLeader, eval_time: 1m }
      - alertname: WeftNoLeader
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: weft, severity: critical }
            exp_annotations:
              summary: "The Raft cluster has no leader, so it accepts no commits. Start the missing servers, or see Lost majority in the runbooks."
  - input_series:
      - { series: 'weft_raft_connected{instance="a"}', values: 2 2 1x20 }
      - { series: 'weft_raft_members{instance="a"}', values: 3x22 }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftMemberUnreachable, eval_time: 1m }
      - alertname: WeftMemberUnreachable
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations:
              summary: "a cannot reach all members of its cluster. One more failure may stop the store. Run weft status."
  - input_series:
      - { series: 'weft_raft_term{job="weft",instance="a"}', values: 1 1 1+1x20 }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftFrequentElections, eval_time: 1m }
      - alertname: WeftFrequentElections
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: weft, severity: warning }
            exp_annotations:
              summary: "The Raft cluster changes its leader often. Look for a slow disk, a busy CPU or a bad network."
  - input_series:
      - { series: 'weft_server_last_refusal_seconds{instance="a"}', values: 0 0 120+60x20 }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftCommitsRefused, eval_time: 1m }
      - alertname: WeftCommitsRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, severity: critical }
            exp_annotations:
              summary: "The store of a refuses commits. Its disk may be full. Run weft status."
  - input_series:
      - { series: 'weft_server_errors_total{instance="a",reason="Unavailable"}', values: 4 4 5+1x20 }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftStoreErrors, eval_time: 1m }
      - alertname: WeftStoreErrors
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, reason: Unavailable, severity: warning }
            exp_annotations:
              summary: "Calls to the store of a fail with Unavailable. Read the server log."
  - input_series:
      - { series: 'weft_server_queued_calls{instance="a"}', values: 0 0 40x20 }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftOverloaded, eval_time: 1m }
      - alertname: WeftOverloaded
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations:
              summary: "Calls are queued at a. The server gets more work than it can do."
  - input_series:
      - { series: 'weft_server_commit_millis_bucket{instance="a",le="256"}', values: 0 9x21 }
      - { series: 'weft_server_commit_millis_bucket{instance="a",le="1024"}', values: 0 9+9x21 }
      - { series: 'weft_server_commit_millis_bucket{instance="a",le="+Inf"}', values: 0 9+9x21 }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftSlowCommits, eval_time: 1m }
      - alertname: WeftSlowCommits
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations:
              summary: "The p99 commit latency at a is above 500 ms. Look at the disk and the network."
  - input_series:
      - { series: 'weft_server_credential_updates_total{instance="a",outcome="failed"}', values: _ _ 1x20 }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftCredentialsNotUpdated, eval_time: 1m }
      - alertname: WeftCredentialsNotUpdated
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, outcome: failed, severity: warning }
            exp_annotations:
              summary: "a could not use new tokens or certificates, and keeps the old ones. Read its log."
  - input_series:
      - {
          series: 'weft_problems{instance="a",kind="failing",subject="job",level="error",collection="refunds"}',
          values: _ _ 1x20
        }
      - {
          series: 'weft_problems{instance="b",kind="failing",subject="job",level="error",collection="refunds"}',
          values: _ _ 1x20
        }
      - { series: 'weft_problems{instance="a",kind="overdue",subject="lock",level="warning"}', values: 2x22 }
      - {
          series: 'weft_problems{instance="a",kind="paused",subject="job",level="warning",collection="mails"}',
          values: 1x22
        }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftProblem, eval_time: 4m }
      - { alertname: WeftWarning, eval_time: 10m }
      - alertname: WeftProblem
        eval_time: 20m
        exp_alerts:
          - exp_labels: { kind: failing, subject: job, collection: refunds, severity: critical }
            exp_annotations:
              summary: "failing job in refunds. Open the dashboard, or run weft problems."
      - alertname: WeftWarning
        eval_time: 20m
        exp_alerts:
          - exp_labels: { kind: overdue, subject: lock, severity: warning }
            exp_annotations:
              summary: "overdue lock. Open the dashboard, or run weft problems."
  - input_series:
      - { series: 'weft_problems_measured{job="weft",instance="a"}', values: 1 1 0x20 }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftProblemsNotMeasured, eval_time: 1m }
      - alertname: WeftProblemsNotMeasured
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: weft, severity: warning }
            exp_annotations:
              summary: "No server can check the store in time, so the alerts on its problems are blind. Run weft problems."
  - input_series:
      - {
          series: 'weft_problems{store="tasks",kind="failing",subject="job",level="error",collection="mails"}',
          values: 1x22
        }
      - { series: 'weft_problems{store="tasks",kind="overdue",subject="lock",level="warning"}', values: 1x22 }
      - { series: 'weft_problems_measured{job="weft"}', values: 1x22 }
      - { series: 'weft_problems_measured{job="weft",store="payroll"}', values: 0x22 }
    interval: 1m
    alert_rule_test:
      - alertname: WeftProblem
        eval_time: 20m
        exp_alerts:
          - exp_labels: { store: tasks, kind: failing, subject: job, collection: mails, severity: critical }
            exp_annotations:
              summary: "failing job in mails of the store tasks. Run weft problems --module."
      - alertname: WeftWarning
        eval_time: 20m
        exp_alerts:
          - exp_labels: { store: tasks, kind: overdue, subject: lock, severity: warning }
            exp_annotations:
              summary: "overdue lock of the store tasks. Run weft problems --module."
      - alertname: WeftProblemsNotMeasured
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: weft, store: payroll, severity: warning }
            exp_annotations:
              summary: "No server can check the store payroll in time, so the alerts on its problems are blind. Run weft problems --module."
  - input_series:
      - { series: 'weft_raft_near_limit{instance="host",node="b",limit="heap"}', values: 0 0 1x20 }
      - { series: 'weft_raft_near_limit{instance="host",node="b",limit="certificate"}', values: 0x22 }
    interval: 1m
    alert_rule_test:
      - { alertname: WeftRaftNodeNearLimit, eval_time: 1m }
      - alertname: WeftRaftNodeNearLimit
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: host, node: b, limit: heap, severity: warning }
            exp_annotations:
              summary: "Raft node b at host is near the limit of its heap, which will stop it. Read its log, or run weft problems."
