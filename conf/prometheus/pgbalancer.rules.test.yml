rule_files:
  - pgbalancer.rules.yml

evaluation_interval: 30s

tests:
  - name: no primary, and a standby far behind
    interval: 30s
    input_series:
      - series: 'up{job="pgbalancer", instance="a"}'
        values: '1x20'
      - series: 'pgbalancer_backend_role{instance="a", node_id="0", hostname="db0", role="primary"}'
        values: '1x20'
      - series: 'pgbalancer_backend_role{instance="a", node_id="1", hostname="db1", role="standby"}'
        values: '1x20'
      - series: 'pgbalancer_backend_up{instance="a", node_id="0", hostname="db0"}'
        values: '1x3 0x17'
      - series: 'pgbalancer_backend_up{instance="a", node_id="1", hostname="db1"}'
        values: '1x20'
      - series: 'pgbalancer_backend_replication_lag_seconds{instance="a", node_id="1", hostname="db1"}'
        values: '45x20'
      - series: 'pgbalancer_pool_clients{instance="a", database="shop", user="app", state="waiting"}'
        values: '0x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: PgbalancerNoPrimary
        exp_alerts: []
      - eval_time: 3m
        alertname: PgbalancerNoPrimary
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations: {summary: There is no primary to write to}
      - eval_time: 4m
        alertname: PgbalancerBackendDown
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, node_id: '0', hostname: db0}
            exp_annotations: {summary: Node 0 (db0) is not up and gets no new queries}
      - eval_time: 6m
        alertname: PgbalancerReplicationLag
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, node_id: '1', hostname: db1}
            exp_annotations: {summary: Node 1 (db1) is 45s behind the primary}
      - eval_time: 9m
        alertname: PgbalancerClientsWait
        exp_alerts: []
      - eval_time: 9m
        alertname: PgbalancerDown
        exp_alerts: []

  - name: a standby cluster whose link is cut
    interval: 30s
    input_series:
      - series: 'pgbalancer_backend_role{instance="b", node_id="0", hostname="db0", role="primary"}'
        values: '0x20'
      - series: 'pgbalancer_backend_up{instance="b", node_id="0", hostname="db0"}'
        values: '1x20'
      - series: 'pgbalancer_site_link_up{instance="b"}'
        values: '1x3 0x17'
      - series: 'pgbalancer_backend_site_lag_seconds{instance="b", node_id="0", hostname="db0"}'
        values: '0x3 30+30x16'
    alert_rule_test:
      - eval_time: 90s
        alertname: PgbalancerNoPrimary
        exp_alerts: []
      - eval_time: 90s
        alertname: PgbalancerSiteLinkDown
        exp_alerts: []
      - eval_time: 4m
        alertname: PgbalancerSiteLinkDown
        exp_alerts:
          - exp_labels: {severity: critical, instance: b}
            exp_annotations: {summary: 'The standby cluster does not follow the other site; run `bctl why`'}
      - eval_time: 5m
        alertname: PgbalancerSiteLag
        exp_alerts:
          - exp_labels: {severity: warning, instance: b, node_id: '0', hostname: db0}
            exp_annotations: {summary: 'Node 0 (db0) is far behind the other site; run `bctl site`'}

  - name: a full pool
    interval: 30s
    input_series:
      - series: 'pgbalancer_pool_clients{instance="a", database="shop", user="app", state="waiting"}'
        values: '17x20'
      - series: 'pgbalancer_pool_wait_duration_seconds_bucket{instance="a", database="shop", user="app", le="1.0"}'
        values: '0+80x20'
      - series: 'pgbalancer_pool_wait_duration_seconds_bucket{instance="a", database="shop", user="app", le="2.5"}'
        values: '0+100x20'
      - series: 'pgbalancer_pool_wait_duration_seconds_bucket{instance="a", database="shop", user="app", le="+Inf"}'
        values: '0+100x20'
      - series: 'pgbalancer_pool_timeouts_total{instance="a", database="shop", user="app", timeout="query_wait_timeout"}'
        values: '0+1x20'
      - series: 'pgbalancer_pool_timeouts_total{instance="a", database="shop", user="app", timeout="client_idle_limit"}'
        values: '0+1x20'
    alert_rule_test:
      - eval_time: 3m
        alertname: PgbalancerClientsWait
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, database: shop, user: app}
            exp_annotations: {summary: Clients of shop/app wait for a server connection; run `bctl why` for the cause}
      - eval_time: 7m
        alertname: PgbalancerLongWaits
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, database: shop, user: app}
            exp_annotations: {summary: Over 5% of the transactions of shop/app wait more than a second for a server connection}
      - eval_time: 2m
        alertname: PgbalancerWaitTimeouts
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, database: shop, user: app, timeout: query_wait_timeout}
            exp_annotations: {summary: Clients of shop/app got no server connection within query_wait_timeout}

  - name: a failover would not work
    interval: 30s
    input_series:
      - series: 'pgbalancer_backend_up{instance="a", node_id="0", hostname="db0"}'
        values: '1x20'
      - series: 'pgbalancer_backend_up{instance="a", node_id="1", hostname="db1"}'
        values: '1x20'
      - series: 'pgbalancer_backend_up{instance="alone", node_id="0", hostname="db0"}'
        values: '1x20'
      - series: 'pgbalancer_backend_login_ok{instance="a", node_id="1", hostname="db1", login="cluster_admin_user"}'
        values: '0x20'
      - series: 'pgbalancer_backend_login_ok{instance="a", node_id="1", hostname="db1", login="health_check_user"}'
        values: '1x20'
      - series: 'pgbalancer_failover_ready{instance="a"}'
        values: '0x20'
      - series: 'pgbalancer_backend_up{instance="patroni", node_id="0", hostname="db0"}'
        values: '1x20'
      - series: 'pgbalancer_backend_up{instance="patroni", node_id="1", hostname="db1"}'
        values: '1x20'
      - series: 'pgbalancer_failover_ready{instance="patroni"}'
        values: '0x20'
      - series: 'pgbalancer_failover_automatic{instance="patroni"}'
        values: '0x20'
      - series: 'pgbalancer_failover_ready{instance="alone"}'
        values: '0x20'
    alert_rule_test:
      - eval_time: 2m
        alertname: PgbalancerLoginRefused
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, node_id: '1', hostname: db1, login: cluster_admin_user}
            exp_annotations: {summary: Node 1 (db1) denies cluster_admin_user the login or a required privilege}
      - eval_time: 4m
        alertname: PgbalancerFailoverNotReady
        exp_alerts: []
      - eval_time: 6m
        alertname: PgbalancerFailoverNotReady
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: No standby would be promoted if the primary failed; run `bctl forecast` for the reason}
  - name: maintenance is no failure, but not for ever
    interval: 1m
    input_series:
      - series: 'pgbalancer_backend_up{instance="a", node_id="0", hostname="db0"}'
        values: '1x200'
      - series: 'pgbalancer_backend_up{instance="a", node_id="1", hostname="db1"}'
        values: '1x200'
      - series: 'pgbalancer_failover_ready{instance="a"}'
        values: '0x200'
      - series: 'pgbalancer_maintenance{instance="a"}'
        values: '1x200'
    alert_rule_test:
      - eval_time: 1h
        alertname: PgbalancerFailoverNotReady
        exp_alerts: []
      - eval_time: 1h
        alertname: PgbalancerMaintenance
        exp_alerts: []
      - eval_time: 3h
        alertname: PgbalancerMaintenance
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: 'Maintenance is still on, so automatic failover is disabled'}
  - name: one of three pgbalancers is cut off
    interval: 30s
    input_series:
      - series: 'pgbalancer_watchdog_state{instance="a"}'
        values: '4x20'
      - series: 'pgbalancer_watchdog_quorum{instance="a"}'
        values: '1x20'
      - series: 'pgbalancer_watchdog_state{instance="c"}'
        values: '2x20'
      - series: 'pgbalancer_watchdog_quorum{instance="c"}'
        values: '0x20'
      - series: 'pgbalancer_watchdog_state{instance="alone"}'
        values: '0x20'
      - series: 'pgbalancer_watchdog_quorum{instance="alone"}'
        values: '0x20'
      - series: 'pgbalancer_watchdog_peer_up{instance="a", peer_id="1", hostname="pg1"}'
        values: '1x20'
      - series: 'pgbalancer_watchdog_peer_up{instance="a", peer_id="2", hostname="pg2"}'
        values: '0x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: PgbalancerIsolated
        exp_alerts:
          - exp_labels: {severity: critical, instance: c}
            exp_annotations: {summary: The pgbalancer at c has no quorum; run `bctl watchdog` for details}
      - eval_time: 6m
        alertname: PgbalancerPeerLost
        exp_alerts:
          - exp_labels: {severity: warning, peer_id: '2', hostname: pg2}
            exp_annotations: {summary: Other pgbalancers cannot reach pgbalancer 2 (pg2)}

  - name: a full disk, beside a few ordinary errors
    interval: 30s
    input_series:
      - series: 'pgbalancer_sqlstate_errors_total{instance="a", class="53"}'
        values: '0+300x20'
      - series: 'pgbalancer_sqlstate_errors_total{instance="a", class="23"}'
        values: '0+30x20'
      - series: 'pgbalancer_pool_query_duration_seconds_count{instance="a", database="shop", user="app"}'
        values: '0+900x20'
    alert_rule_test:
      - eval_time: 5m
        alertname: PgbalancerServerErrors
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, class: '53'}
            exp_annotations: {summary: 'Clients keep getting errors of SQLSTATE class 53 (resources, I/O or internal); run `bctl why`'}
      - eval_time: 3m
        alertname: PgbalancerManyErrors
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, class: '53'}
            exp_annotations: {summary: Over 20% of the statements fail with SQLSTATE class 53; run `bctl why`}

  - name: an abandoned slot, and an archive that is away for two minutes
    interval: 1m
    input_series:
      - series: 'pgbalancer_backend_danger{instance="a", node_id="0", hostname="db1", cause="replication_slots"}'
        values: '1x10'
      - series: 'pgbalancer_backend_danger{instance="a", node_id="0", hostname="db1", cause="failing_archiver"}'
        values: '0 0 0 0 1 1 1 0'
    alert_rule_test:
      - eval_time: 6m
        alertname: PgbalancerServerInDanger
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, node_id: '0', hostname: db1, cause: replication_slots}
            exp_annotations: {summary: Node 0 (db1) can run out of disk space or transaction IDs (replication_slots); run `bctl why`}
