# Alerts. `promtool test rules pgbalancer.rules.test.yml` says when each of them fires.
groups:
  - name: pgbalancer
    rules:
      - alert: PgbalancerDown
        expr: up{job="pgbalancer"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: pgbalancer at {{ $labels.instance }} does not answer
      - alert: PgbalancerNoPrimary
        expr: sum by (instance) (pgbalancer_backend_role{role="primary"} * on (instance, node_id) group_left pgbalancer_backend_up) == 0 unless on (instance) pgbalancer_site_link_up
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: There is no primary to write to
      - alert: PgbalancerBackendDown
        expr: pgbalancer_backend_up == 0 unless pgbalancer_backend_is_duplicate == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node_id }} ({{ $labels.hostname }}) is not up and gets no new queries
      - alert: PgbalancerReplicationLag
        expr: pgbalancer_backend_replication_lag_seconds > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node_id }} ({{ $labels.hostname }}) is {{ $value | humanizeDuration }} behind the primary
      - alert: PgbalancerSiteLinkDown
        expr: pgbalancer_site_link_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The standby cluster does not follow the other site; run `bctl why`
      - alert: PgbalancerSiteLag
        expr: pgbalancer_backend_site_lag_seconds > 45 or pgbalancer_backend_exceeds_site_lag == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node_id }} ({{ $labels.hostname }}) is far behind the other site; run `bctl site`
      - alert: PgbalancerServerInDanger
        expr: pgbalancer_backend_danger == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node_id }} ({{ $labels.hostname }}) can run out of disk space or transaction IDs ({{ $labels.cause }}); run `bctl why`
      - alert: PgbalancerClientsWait
        expr: sum without (state) (pgbalancer_pool_clients{state="waiting"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Clients of {{ $labels.database }}/{{ $labels.user }} wait for a server connection; run `bctl why` for the cause
      - alert: PgbalancerLongWaits
        expr: histogram_quantile(0.95, rate(pgbalancer_pool_wait_duration_seconds_bucket[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Over 5% of the transactions of {{ $labels.database }}/{{ $labels.user }} wait more than a second for a server connection
      - alert: PgbalancerWaitTimeouts
        expr: increase(pgbalancer_pool_timeouts_total{timeout=~"query_wait_timeout|failover_hold_timeout"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Clients of {{ $labels.database }}/{{ $labels.user }} got no server connection within {{ $labels.timeout }}
      - alert: PgbalancerLoginRefused
        expr: pgbalancer_backend_login_ok == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node_id }} ({{ $labels.hostname }}) denies {{ $labels.login }} the login or a required privilege
      - alert: PgbalancerFailoverNotReady
        expr: pgbalancer_failover_ready == 0 and on (instance) count by (instance) (pgbalancer_backend_up) > 1 unless on (instance) (pgbalancer_maintenance == 1 or pgbalancer_failover_automatic == 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No standby would be promoted if the primary failed; run `bctl forecast` for the reason
      - alert: PgbalancerMaintenance
        expr: pgbalancer_maintenance == 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: Maintenance is still on, so automatic failover is disabled
      - alert: PgbalancerIsolated
        expr: pgbalancer_watchdog_state > 0 and pgbalancer_watchdog_quorum == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The pgbalancer at {{ $labels.instance }} has no quorum; run `bctl watchdog` for details
      - alert: PgbalancerPeerLost
        expr: min by (peer_id, hostname) (pgbalancer_watchdog_peer_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Other pgbalancers cannot reach pgbalancer {{ $labels.peer_id }} ({{ $labels.hostname }})
      - alert: PgbalancerServerErrors
        expr: increase(pgbalancer_sqlstate_errors_total{class=~"53|58|XX"}[2m]) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Clients keep getting errors of SQLSTATE class {{ $labels.class }} (resources, I/O or internal); run `bctl why`
      - alert: PgbalancerManyErrors
        expr: >
          rate(pgbalancer_sqlstate_errors_total[2m]) > 0.5
          > on (instance) group_left 0.2 * sum by (instance) (rate(pgbalancer_pool_query_duration_seconds_count[2m]))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Over 20% of the statements fail with SQLSTATE class {{ $labels.class }}; run `bctl why`
