# Alert rules for Prometheus, named in prometheus.yml. Check them with: promtool check rules alerts.yml
#
# The labels job, namespace, service and cluster together name a cluster, and each of them may be missing. Every `by` and `on` has
# all four, so that the health and the mutes of one cluster hide nothing of another.
groups:
  - name: holdfast
    rules:
      # Prometheus makes this series itself, so only the name of the job says that it is about Holdfast.
      - alert: HoldfastNodeDown
        expr: up{job=~"holdfast.*"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: "Prometheus cannot scrape it. The node is down or cut off, or it refuses the token."
      - alert: HoldfastNotServing
        expr: holdfast_serving == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} serves no clients"
          description: "The node has no lease, or the cluster is being reshaped. Its /readyz gives the reason."
      - alert: HoldfastNoMajority
        expr: max by (job, namespace, service, cluster) (holdfast_findings{code="no_majority"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "a node cannot reach the majority of a group"
          description: "Its clients and messages wait. `holdfast status` on that node names the nodes to start."
      - alert: HoldfastNoLeader
        expr: max by (job, namespace, service, cluster, partition) (holdfast_partition_leader) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "partition {{ $labels.partition }} has no leader"
          description: "The partition's topics accept no messages until a majority of its replicas is reachable."
      - alert: HoldfastGroupsWithoutLeader
        expr: min by (job, namespace, service, cluster, group) (holdfast_groups_without_leader) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} {{ $labels.group }} groups have no leader on any node"
          description: "Clients of a session group without a leader cannot connect. If the meta group has no leader, leases expire."
      - alert: HoldfastNodesApart
        expr: holdfast_peer_up == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not connected to node {{ $labels.peer }}"
          description: "Either that node or the network between the two nodes is down."
      - alert: HoldfastLinkSaturated
        expr: holdfast_peer_saturated == 1 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="link_saturated"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the link from {{ $labels.instance }} to node {{ $labels.peer }} is saturated"
          description: "Messages are queuing for the link. `holdfast status` shows its rate, and says whether bandwidth or CPU time is scarce."
      - alert: HoldfastLinkLossy
        expr: holdfast_peer_lossy == 1 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="link_lossy"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the link from {{ $labels.instance }} to node {{ $labels.peer }} loses packets"
          description: "Lost packets delay acknowledgements. Check the network between the nodes, and its limits for UDP."
      - alert: HoldfastCatchingUp
        expr: holdfast_catch_up_bytes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is catching up, with {{ $value | humanize1024 }}B left"
          description: "Stop no other node until it has caught up. `holdfast status` estimates the time."
      - alert: HoldfastLeadersRestless
        expr: max by (job, namespace, service, cluster, group) (increase(holdfast_leader_changes_total[10m])) > 100
        labels: {severity: warning}
        annotations:
          summary: "leaders of {{ $labels.group }} groups change often"
          description: "A disk or the network is slow at times, or a node keeps restarting. Acknowledgements pause at each change."
      - alert: HoldfastReplicaBehind
        expr: max by (job, namespace, service, cluster, partition) (holdfast_partition_replica_lag_entries) > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a replica of partition {{ $labels.partition }} lags by {{ $value }} entries"
          description: "Until the replica has caught up, one more failure may stop the partition."
      - alert: HoldfastNotApplied
        expr: max by (job, namespace, service, cluster, instance) (holdfast_partition_lag_entries) > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is slow to apply committed entries"
          description: "Its subscribers get their messages late."
      - alert: HoldfastDiskNearlyFull
        expr: holdfast_storage_free_bytes < 2147483648
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left"
          description: "Below storage.reserve_bytes this node stores no new messages."
      - alert: HoldfastDiskFull
        expr: max by (job, namespace, service, cluster) (holdfast_findings{code="disk_full"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "a node stores no new messages"
          description: "It has reached storage.bytes_max or storage.reserve_bytes. `holdfast status` says whether other nodes still store them."
      - alert: HoldfastBacklogRefused
        expr: max by (job, namespace, service, cluster) (holdfast_findings{code="backlog_refused"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "the disks are nearly full, and messages for the largest backlogs are refused"
          description: "`holdfast status` names the backlogs, and says how to free them."
      - alert: HoldfastSyncSlow
        expr: histogram_quantile(0.99, sum by (job, namespace, service, cluster, instance, le) (rate(holdfast_fsync_seconds_bucket[5m]))) > 0.1 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="disk_slow"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "syncs of {{ $labels.instance }} take {{ $value | humanizeDuration }} at the 99th percentile"
          description: "Every acknowledgement waits for a sync on a majority of the nodes."
      - alert: HoldfastStalled
        expr: holdfast_stall_seconds > 6
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has been stalled for {{ $value | humanizeDuration }}"
          description: "Check its disk. The node exits after storage.stall_timeout."
      - alert: HoldfastThreadStuck
        expr: holdfast_thread_stuck_seconds > 0
        labels: {severity: critical}
        annotations:
          summary: "the thread {{ $labels.thread }} of {{ $labels.instance }} has been stuck for {{ $value | humanizeDuration }}"
          description: "`holdfast status` says what users lose by it. If the disk of the node works, restart the node."
      - alert: HoldfastClientsWaiting
        expr: max_over_time(holdfast_client_wait_seconds[1m]) >= 10 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="clients_waiting"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "clients of {{ $labels.instance }} wait {{ $value | humanizeDuration }} for a {{ $labels.kind }}"
          description: "`holdfast status` says whether CPU time, a disk or a link is scarce."
      - alert: HoldfastSeparateClusters
        expr: max by (job, namespace, service, cluster) (holdfast_findings{code="separate_clusters"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "nodes with the same seed have bootstrapped separate clusters"
          description: "Their clients do not get each other's messages. `holdfast status` says what to do."
      - alert: HoldfastMemoryLow
        expr: holdfast_memory_low == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is near its memory limit"
          description: "The cluster refuses new durable sessions, subscriptions and retained messages."
      - alert: HoldfastCertificateEnds
        expr: holdfast_certificate_end_timestamp_seconds - time() < 14 * 86400 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="certificate_ends"} == 1
        labels: {severity: warning}
        annotations:
          summary: "a certificate in {{ $labels.file }} of {{ $labels.instance }} has expired, or expires within 14 days"
          description: "Replace the file; the node reads it without a restart."
      - alert: HoldfastBacklogNearLimit
        expr: holdfast_retention_hard_limit_ratio >= 0.5
        labels: {severity: warning}
        annotations:
          summary: "undelivered messages fill half of retention.hard_bytes in a partition that {{ $labels.instance }} leads"
          description: "At the limit the oldest are deleted. `holdfast status` names the sessions."
      - alert: HoldfastGapOfRetention
        expr: sum by (job, namespace, service, cluster) (rate(holdfast_messages_dropped_total{reason="retention_gap"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "a subscriber lost messages to retention"
          description: "They were deleted before it read them, because of retention.hard_bytes or retention.when_full. `holdfast events` says which."
      - alert: HoldfastEntriesLost
        expr: holdfast_log_lost_entries_total > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost {{ $value }} entries of the log"
          description: "They are damaged on every replica, so their messages are lost. Check the disks."
      - alert: HoldfastDropped
        expr: sum by (job, namespace, service, cluster, instance, reason) (rate(holdfast_messages_dropped_total{reason=~"outgoing_full|disconnected|no_leader|leader_moved|queue_full"}[5m])) > 0 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="messages_dropped"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} messages per second ({{ $labels.reason }})"
          description: "These are QoS 0 messages whose receiver is too slow or gone, or that found no way through the cluster."
      - alert: HoldfastNotAllowed
        expr: sum by (job, namespace, service, cluster, instance, reason) (rate(holdfast_messages_dropped_total{reason=~"not_authorized|topic_rule|reserved_topic|limited"}[5m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} messages per second ({{ $labels.reason }})"
          description: "A permission, a topic rule, a reserved topic or a limit stops them. /api/v1/drops names the clients."
      - alert: HoldfastUndeliverable
        expr: sum by (job, namespace, service, cluster, instance, reason) (rate(holdfast_messages_dropped_total{reason=~"packet_too_large|refused|session_ended"}[5m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} messages per second ({{ $labels.reason }})"
          description: "They are too large, their subscriber refused them, or its session ended before it acknowledged them."
      - alert: HoldfastCopiesNotStored
        expr: sum by (job, namespace, service, cluster, instance, reason) (rate(holdfast_messages_dropped_total{reason=~"integration_copy|lifecycle_event|birth_certificate"}[5m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} messages per second ({{ $labels.reason }})"
          description: "The broker could not store its own copies or events. Check for a full disk, an overload, or a limit on retained messages."
      - alert: HoldfastIntegrationFailing
        expr: max by (job, namespace, service, cluster, integration) (holdfast_integration_state{state=~"retrying|misconfigured"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the integration {{ $labels.integration }} cannot deliver"
          description: "Its messages wait in the log. `holdfast integration status` gives the reason."
      - alert: HoldfastConsumerGroupLost
        expr: sum by (job, namespace, service, cluster, group, view) (rate(holdfast_kafka_group_lost_total[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "the Kafka consumer group {{ $labels.group }} loses messages of the view {{ $labels.view }}"
          description: "The group's lag exceeds backlog_max or backlog_age of the view. `holdfast group show` shows the lag."
      - alert: HoldfastIntegrationUndelivered
        expr: sum by (job, namespace, service, cluster, integration, result) (rate(holdfast_integration_messages_total{result=~"dead_letter|lost"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "the integration {{ $labels.integration }} has given up on messages ({{ $labels.result }})"
          description: "They became dead letters, or were deleted before it sent them. `holdfast integration status` gives the reason."
      - alert: HoldfastSharedMembersAbsent
        expr: max by (job, namespace, service, cluster) (holdfast_findings{code="shared_members_absent"}) > 0 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="shared_members_absent"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "messages wait for a shared subscription that has no connected member"
          description: "`holdfast status` and the overview of the console name it."
      - alert: HoldfastSharedBacklogOld
        expr: max by (job, namespace, service, cluster) (holdfast_findings{code="shared_backlog_old"}) > 0 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="shared_backlog_old"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "a message of a shared subscription has waited for too long"
          description: "`holdfast status` and the overview of the console name it."
      - alert: HoldfastSharedMemberSlow
        expr: max by (job, namespace, service, cluster) (holdfast_findings{code="shared_member_slow"}) > 0 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="shared_member_slow"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "a member of a shared subscription holds the others up"
          description: "`holdfast status` and the overview of the console name it."
      - alert: HoldfastSharedMessageFailing
        expr: max by (job, namespace, service, cluster) (holdfast_findings{code="shared_message_failing"}) > 0 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="shared_message_failing"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "a message keeps coming back from the members of a shared subscription"
          description: "`holdfast status` and the overview of the console name it."
      - alert: HoldfastSharedDeadLetters
        expr: sum by (job, namespace, service, cluster) (rate(holdfast_shared_dead_letters_total[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "a shared subscription has new dead letters"
          description: "`holdfast status` and the overview of the console name it."
      - alert: HoldfastDelayedOverdue
        expr: max by (job, namespace, service, cluster) (holdfast_delayed_overdue_seconds) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a delayed message is more than a minute late"
          description: "`holdfast status` shows whether a disk is full or a group has no leader."
      - alert: HoldfastBacklogGrowing
        expr: max by (job, namespace, service, cluster) (holdfast_findings{code="backlog_growing"}) > 0 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="backlog_growing"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a durable session has a large and growing backlog"
          description: "`holdfast status` and the overview of the console name the client."
      - alert: HoldfastClientIdConflict
        expr: max by (job, namespace, service, cluster) (holdfast_findings{code="client_id_conflict"}) > 0 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="client_id_conflict"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "two devices keep taking a client id from each other"
          description: "`holdfast status` and the overview of the console name the client."
      - alert: HoldfastClientReconnecting
        expr: max by (job, namespace, service, cluster) (holdfast_findings{code="client_reconnecting"}) > 0 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="client_reconnecting"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a client keeps reconnecting"
          description: "`holdfast status` and the overview of the console name the client."
      - alert: HoldfastFilesNearlyOut
        expr: holdfast_process_open_fds / holdfast_process_max_fds > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is close to its limit of open files"
          description: "Each connection needs a file descriptor. At the limit, the node accepts no new connections."
      - alert: HoldfastBackupFailed
        expr: max by (job, namespace, service, cluster) (holdfast_backup_failures) > 0 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="backup_failed"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the last backup has failed"
          description: "`holdfast audit` shows the cause, unless the command was killed. The alert ends when a backup is complete."
      - alert: HoldfastBackupMissed
        expr: max by (job, namespace, service, cluster) (holdfast_findings{code="backup_missed"}) > 0 unless on (job, namespace, service, cluster) holdfast_findings_muted{code="backup_missed"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "no backup was completed in the time that backup.schedule allows"
          description: "Check that the job starts, reaches a node, and has a valid token."
      # For a daily backup without backup.schedule. It is silent until the first one is made.
      - alert: HoldfastBackupOld
        expr: time() - max by (job, namespace, service, cluster) (holdfast_last_backup_timestamp_seconds) > 26 * 3600 unless on (job, namespace, service, cluster) holdfast_backup_due_timestamp_seconds > 0
        labels: {severity: warning}
        annotations:
          summary: "the last complete backup is {{ $value | humanizeDuration }} old"
          description: "`holdfast audit` shows the backups that have reported a failure."
      # The findings that need a person and have no alert of their own.
      - alert: HoldfastNeedsAttention
        expr: max by (job, namespace, service, cluster, code) (holdfast_findings{code=~"reshaping|node_down|copies_missing|replacement_blocked|no_node_for_replica|moves_paused|disk_low|disk_slow|unsafe_fsync|messages_lost|two_nodes|seeds_missing|cannot_restart|link_files|link_refused|link_down|link_key_change|few_zones|few_partitions|few_session_groups|unrouted_filters|uneven_clients|versions_differ|certificate_ends|mass_disconnect|refusals|provider_unusable|role_ambiguous|publish_refused|client_behind|delivery_behind|outputs_wait|messages_dropped|backlog_fills_disk|history_kept|messages_removed|shared_dead_letters|dead_letters|refused_dead_letters|integration_failing|integration_when_errors|integration_paused|group_behind|group_lost"}) > 0 unless on (job, namespace, service, cluster, code) holdfast_findings_muted == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the cluster has the finding {{ $labels.code }}"
          description: "`holdfast status` and the overview of the console describe it, and say what to do."
