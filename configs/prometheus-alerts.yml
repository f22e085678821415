# Alert rules for Prometheus: name this file in rule_files. They take the proxies of one job for one cluster.
# docs/reference/metrics.md explains the metrics.
groups:
  - name: shardproxy
    rules:
      # It finds the proxies by what they have told within a day, so that the job may have any name.
      - alert: ShardproxyProxyDown
        expr: up == 0 and on (job, instance) max_over_time(shardproxy_epoch[1d])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot reach proxy {{ $labels.instance }}"
          description: "Look at its process and its log."

      - alert: ShardproxyShardWithoutPrimary
        expr: max by (job) (shardproxy_failover_shards) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shards have no primary that answers"
          description: "SHOW NODES in the console says which. See docs/operate/failover.md."

      - alert: ShardproxyNodeAlarm
        expr: max by (job) (shardproxy_node_alarms) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A node works, but not for its shard"
          description: "The column trouble of SHOW NODES says why. See docs/reference/nodes.md."

      - alert: ShardproxyNodeDown
        expr: min by (job, shard, node) (shardproxy_node_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} of shard {{ $labels.shard }} is not used"
          description: "The column trouble of SHOW NODES says why."

      - alert: ShardproxyReplicaLag
        expr: max by (job, shard, node) (shardproxy_node_lag_seconds) > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Replica {{ $labels.node }} of shard {{ $labels.shard }} is {{ $value | humanizeDuration }} behind"
          description: "Above reads.lag_max it answers no reads. See docs/applications/replicas.md."

      - alert: ShardproxyShardConnectionsFail
        expr: sum by (job, shard) (rate(shardproxy_shard_errors_total{cause=~"lost|no_connection"}[2m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Sessions lose their connections to shard {{ $labels.shard }}, or get none"
          description: "Look at SHOW NODES and SHOW POOLS."

      - alert: ShardproxyShardSlow
        expr: histogram_quantile(0.99, sum by (job, shard, le) (rate(shardproxy_shard_round_duration_seconds_bucket[5m]))) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "One of 100 rounds on shard {{ $labels.shard }} takes more than a second"
          description: "Look at SHOW POOLS, and at pg_stat_activity of the shard."

      - alert: ShardproxyCatalogDown
        expr: shardproxy_catalog_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Proxy {{ $labels.instance }} cannot reach the catalog"
          description: "Clients are served, but nobody can change the map. /readyz says why."

      - alert: ShardproxyMapBehind
        expr: max by (job) (shardproxy_epoch) - min by (job) (shardproxy_epoch) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The proxies use different maps"
          description: "Look at shardctl peers, and at /readyz of each proxy."

      - alert: ShardproxyPeerLost
        expr: sum by (job, instance) (shardproxy_gossip_peers{status=~"suspect|dead"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Proxy {{ $labels.instance }} does not hear all its peers"
          description: "Look at shardctl peers, and at the network between the proxies."

      - alert: ShardproxyPreparedTransactionOld
        expr: max by (job) (shardproxy_prepared_oldest_seconds) > 30
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A prepared transaction has kept its locks for {{ $value | humanizeDuration }}"
          description: "SHOW TRANSACTIONS says why recovery cannot end it."

      # A full plan cache is normal, and at pool.max_backends idle connections make room.
      - alert: ShardproxyLimitNear
        expr: shardproxy_limit_used{limit!="limits.plan_cache_entries",limit!="pool.max_backends"} / shardproxy_limit_max > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Proxy {{ $labels.instance }} uses {{ $value | humanizePercentage }} of {{ $labels.limit }}"
          description: "See docs/reference/limits.md."

      - alert: ShardproxyLimitRefuses
        expr: sum by (job, limit) (rate(shardproxy_limit_refused_total{limit!="limits.client_idle_timeout"}[2m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.limit }} refuses work of clients"
          description: "Look at SHOW LIMITS. See docs/reference/limits.md."

      - alert: ShardproxyCertificateExpires
        expr: shardproxy_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.setting }} of proxy {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Renew the file, and RELOAD."

      - alert: ShardproxySchemaDrift
        expr: sum by (job) (shardproxy_schema_drift_shards) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} shards have another schema"
          description: "shardctl doctor shows the difference."

      - alert: ShardproxyMoveAlarm
        expr: sum by (job, reason) (shardproxy_move_alarm) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A move needs an operator ({{ $labels.reason }})"
          description: "Look at shardctl moves. See docs/reference/metrics.md."

      - alert: ShardproxyMoveStalled
        expr: max by (job) (avg_over_time(shardproxy_moves_stalled[2m])) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A move makes no progress"
          description: "shardctl moves says why, in the column STALLED."

      - alert: ShardproxyReferenceTableWritten
        expr: max by (job, table) (shardproxy_table_alarm{reason="written"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Reference table {{ $labels.table }} is written often, each time on every shard"
          description: "More shards do not help these writes. shardctl advise finds a placement for the table. See docs/operate/monitor.md."

      - alert: ShardproxyReferenceTableLarge
        expr: max by (job, table) (shardproxy_table_alarm{reason="large"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Reference table {{ $labels.table }} is large, and every shard has all of it"
          description: "shardctl advise finds a placement for the table. See docs/operate/monitor.md."

      - alert: ShardproxyAutoPlacementFails
        expr: sum by (job) (increase(shardproxy_auto_placement_errors_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The coordinator could not apply the advice on placements"
          description: "shardctl table auto says why. See docs/reference/diagnostics.md."

      - alert: ShardproxySchemaChangeLacking
        expr: max by (job) (shardproxy_schema_lacking_shards) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} shards lack a committed schema change"
          description: "shardctl schema changes says why. See docs/reference/waves.md."

      - alert: ShardproxyStreamRetainsLog
        expr: max by (job, consumer) (shardproxy_stream_alarm{reason="retained"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Consumer {{ $labels.consumer }} makes a shard keep more log than streams.retained_alarm"
          description: "Look at shardctl streams, before the disk is full. See docs/reference/streams.md."

      - alert: ShardproxyStreamLost
        expr: max by (job, consumer, shard) (shardproxy_stream_alarm{reason="lost"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Consumer {{ $labels.consumer }} gets no changes of shard {{ $labels.shard }}, and must copy it again"
          description: "shardctl streams names all such shards. See docs/reference/streams.md."

      - alert: ShardproxyPaused
        expr: max by (job) (shardproxy_paused_shards) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shards are paused, and their clients wait"
          description: "If the pause was forgotten, run shardctl resume."

      - alert: ShardproxyPanic
        expr: increase(shardproxy_panics_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A session of proxy {{ $labels.instance }} has ended by a bug"
          description: "The log has the stack."

      - alert: ShardproxySpansLost
        expr: sum by (job, instance) (rate(shardproxy_trace_spans_total{result!="sent"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Proxy {{ $labels.instance }} loses spans"
          description: "The collector is slow or away. See docs/reference/diagnostics.md."
