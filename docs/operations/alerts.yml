# For `rule_files` of Prometheus. docs/reference/metrics.md explains each metric.
# Each node also evaluates these rules by itself (docs/guides/watching.md), except those marked "Only in Prometheus".
groups:
  - name: tiebeam
    rules:
      # The first three rules cover each kind in the list of problems.
      - alert: TiebeamCriticalProblem
        expr: max by (kind) (tiebeam_problems{severity="critical"}) > 0
        for: 1m
        annotations:
          summary: "Something doesn't work: {{ $labels.kind }} ({{ $value }})"
          todo: tiebeam qa names the objects, the causes and the remedies; see docs/reference/problems.md.
      - alert: TiebeamUnknownState
        expr: max by (kind) (tiebeam_problems{severity="unknown"}) > 0
        for: 5m
        annotations:
          summary: "A part of the cluster can't be checked: {{ $labels.kind }} ({{ $value }})"
          todo: tiebeam qa names the objects, the causes and the remedies; see docs/reference/problems.md.
      - alert: TiebeamWarning
        expr: max by (kind) (tiebeam_problems{severity="warning",kind!="alert_firing"}) > 0
        for: 15m
        annotations:
          summary: "The cluster needs attention: {{ $labels.kind }} ({{ $value }})"
          todo: tiebeam qa names the objects, the causes and the remedies; see docs/reference/problems.md.
      - alert: TiebeamNodeDown
        # Only in Prometheus: a node can't report its own absence. The others record the event node.unreachable.
        expr: up{job="tiebeam"} == 0
        for: 1m
        annotations:
          summary: "Node {{ $labels.instance }} doesn't answer"
          todo: Start it again. Two of three core nodes down stop all writes; see docs/operations/disks.md if its disk is gone.
      - alert: TiebeamCutOff
        expr: tiebeam_cluster_majority == 0
        for: 1m
        annotations:
          summary: "Node {{ $labels.instance }} reaches no majority of the core nodes"
          todo: Look at the network between the nodes; see docs/operations/nodes.md.
      - alert: TiebeamGroupWithoutLeader
        expr: max by (group) (tiebeam_log_has_leader) == 0
        for: 1m
        annotations:
          summary: "Group {{ $labels.group }} has no leader, so nothing is written to it"
          todo: A majority of its replicas is down or can't reach each other.
      - alert: TiebeamGroupsOffline
        # Unlike the rule above, this one also sees a group whose replicas are all down. A node that is cut off counts too many.
        expr: min(tiebeam_health_groups{condition="offline"}) > 0
        for: 1m
        annotations:
          summary: "{{ $value }} partitions or other groups are offline"
          todo: tiebeam qa names them, and the nodes to start; see docs/operations/troubleshooting.md.
      - alert: TiebeamUnderReplicated
        expr: min(tiebeam_health_groups{condition="under_replicated"}) > 0
        for: 10m
        annotations:
          summary: "{{ $value }} groups have fewer replicas in sync than they should"
          todo: tiebeam qa names the nodes. Start or replace them, and ask tiebeam cluster can-stop before you stop another one.
      - alert: TiebeamCatchingUp
        expr: max(tiebeam_health_groups{condition="catching_up"}) > 0
        for: 2h
        annotations:
          summary: "Replicas of {{ $value }} groups are still catching up"
          todo: tiebeam cluster status names them. See whether topics.copy_bytes_per_second exceeds the rate at which topics grow.
      - alert: TiebeamSingleZone
        expr: max(tiebeam_health_groups{condition="single_zone"}) > 0
        for: 1h
        annotations:
          summary: "{{ $value }} groups have all their replicas in one zone"
          todo: Start the cores of the other zones; tiebeam cluster rebalance says what it waits for.
      - alert: TiebeamPartitionsUnread
        expr: max by (topic, consumer) (tiebeam_health_unread_records) > 0
        for: 30m
        annotations:
          summary: "{{ $value }} records of {{ $labels.topic }} wait in partitions in which {{ $labels.consumer }} has never committed"
          todo: tiebeam group describe shows the partitions. Check the group's consumers, or delete the group.
      - alert: TiebeamBackupFailed
        expr: max(tiebeam_backup_last_failed) == 1
        for: 15m
        annotations:
          summary: The newest backup has failed
          todo: The log of the cores says why; see docs/operations/backups.md.
      - alert: TiebeamBackupOverdue
        expr: max(tiebeam_backup_overdue) == 1
        for: 5m
        annotations:
          summary: No backup has succeeded for two intervals of the schedule
          todo: Run tiebeam backup create, which says what fails; see docs/operations/backups.md.
      - alert: TiebeamDeploymentDegraded
        expr: max by (deployment) (tiebeam_orchestrator_degraded) == 1
        for: 5m
        annotations:
          summary: "Instances of {{ $labels.deployment }} can't be placed, or fail"
          todo: tiebeam deploy status says why, and tiebeam deploy logs shows their output.
      - alert: TiebeamReplicaStopped
        expr: tiebeam_log_stopped == 1
        annotations:
          summary: "Replica of {{ $labels.group }} on {{ $labels.instance }} has stopped permanently"
          todo: Its node says why in its log, and in /api/health; see docs/operations/disks.md.
      - alert: TiebeamChildKeepsFailing
        expr: tiebeam_node_failing_children > 0
        for: 1m
        annotations:
          summary: "A child of {{ $labels.supervisor }} on {{ $labels.instance }} is in a crash loop"
          todo: tiebeam actor tree names it and its last failure; see docs/operations/supervision.md.
      - alert: TiebeamDiskFull
        expr: tiebeam_storage_full == 1
        annotations:
          summary: "Node {{ $labels.instance }} has no room to write"
          todo: Make room on the disk of its directory. It goes on by itself.
      - alert: TiebeamRecordsRefused
        expr: tiebeam_topics_storage_full == 1
        annotations:
          summary: "Node {{ $labels.instance }} has no room for records, so its partitions refuse them"
          todo: Free space, delete a topic, or lower its limits; see docs/operations/disks.md.
      - alert: TiebeamPartitionHalted
        expr: tiebeam_topics_halted_partitions > 0
        annotations:
          summary: "Partitions that {{ $labels.instance }} leads have reached their size limit, and refuse records"
          todo: tiebeam qa names the topic. Raise its limit (tiebeam topic alter --max-bytes SIZE --keep-limits), or delete records.
      - alert: TiebeamSegmentDamaged
        expr: tiebeam_topics_damaged_replicas > 0
        for: 10m
        annotations:
          summary: "Node {{ $labels.instance }} has a damaged segment that it can't copy from another replica"
          todo: Its log names the partition; see docs/operations/disks.md.
      - alert: TiebeamDiskAlmostFull
        expr: tiebeam_storage_disk_free_bytes / tiebeam_storage_disk_bytes < 0.1
        for: 10m
        annotations:
          summary: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free"
          todo: Free space, or keep the records of topics for a shorter time (tiebeam topic alter --max-age AGE --keep-limits).
      - alert: TiebeamOverloaded
        expr: tiebeam_resources_overloaded == 1 or increase(tiebeam_resources_overloads_total[5m]) > 0
        annotations:
          summary: "Node {{ $labels.instance }} refuses new work, or has just done so"
          todo: Give it more memory or file handles, or move work to other nodes; see docs/operations/resources.md.
      - alert: TiebeamResourceLow
        expr: tiebeam_resources_alarm{resource=~"cpu|memory"} == 1
        for: 5m
        annotations:
          summary: "Node {{ $labels.instance }} is low on {{ $labels.resource }}"
          todo: Give it more, or move work to other nodes; see docs/operations/resources.md.
      - alert: TiebeamOpenFiles
        expr: process_open_fds / process_max_fds > 0.8 and on (instance) tiebeam_node_uptime_seconds
        for: 5m
        annotations:
          summary: "Node {{ $labels.instance }} has {{ $value | humanizePercentage }} of the files open that it may have"
          todo: Raise the hard limit of open files where the node is started (LimitNOFILE, ulimit -Hn), and restart it.
      - alert: TiebeamLogLinesLost
        expr: rate(tiebeam_node_dropped_log_lines_total[5m]) > 0
        for: 10m
        annotations:
          summary: "Log lines of {{ $labels.instance }} are dropped"
          todo: See whether the reader of its standard error runs, and whether the disk of its logs has room.
      - alert: TiebeamDiskSlow
        expr: histogram_quantile(0.99, rate(tiebeam_storage_sync_seconds_bucket[5m])) > 0.25
        for: 10m
        annotations:
          summary: "One of a hundred syncs on {{ $labels.instance }} takes {{ $value | humanizeDuration }}"
          todo: Every acknowledged write waits for that. Look who else uses the disk, or take a faster one.
      - alert: TiebeamCertificateEnds
        expr: tiebeam_net_certificate_left_ratio < 0.2
        for: 10m
        annotations:
          summary: "The certificate of {{ $labels.instance }} has {{ $value | humanizePercentage }} of its life left"
          todo: Issue a new one; the node takes it without a restart. See docs/operations/certificates.md.
      - alert: TiebeamHttpsCertificateEnds
        # Only in Prometheus: a node doesn't keep samples for 8 days.
        # Nodes renew a certificate of their own when 8 hours or more are left.
        expr: tiebeam_admin_certificate_left_seconds < 6 * 3600 or tiebeam_admin_certificate_left_seconds < 7 * 86400 and max_over_time(tiebeam_admin_certificate_left_seconds[8d]) > 7 * 86400
        for: 10m
        annotations:
          summary: "The certificate for HTTPS of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          todo: Write a new one over its files; the node takes it without a restart. See docs/operations/https.md.
      - alert: TiebeamClockDisagrees
        expr: abs(tiebeam_cluster_clock_skew_seconds) > 2 or tiebeam_cluster_clock_verified == 0
        for: 5m
        annotations:
          summary: "The clock of {{ $labels.instance }} doesn't agree with a majority of the cores"
          todo: Synchronise the clocks. Until a majority agrees, timers and retention on this node may wait.
      - alert: TiebeamMessagesLost
        expr: rate(tiebeam_actor_refused_messages_total[5m]) + rate(tiebeam_actor_dropped_messages_total[5m]) > 1
        for: 5m
        annotations:
          summary: "Actors on {{ $labels.instance }} get more messages than they can handle"
          todo: Find the process whose mailbox is full, and give it help or less to do.
      - alert: TiebeamDurableDeadLetters
        expr: sum by (kind) (tiebeam_durable_dead_letters) > 0
        annotations:
          summary: "{{ $value }} messages of the durable actors {{ $labels.kind }} have failed too often"
          todo: tiebeam durable dead-letters has the errors. Fix the cause, then retry or discard them.
      - alert: TiebeamDurableEffectsWait
        expr: max by (to) (tiebeam_durable_outbox_blocked) == 1
        for: 5m
        annotations:
          summary: "Effects of durable actors wait for {{ $labels.to }}"
          todo: tiebeam durable list says why. Create the topic or deploy the workflow, and they arrive.
      - alert: TiebeamDurableUnreadable
        expr: increase(tiebeam_durable_unreadable_total[5m]) > 0
        annotations:
          summary: "No code can read some durable actors, so their calls fail and their messages wait on {{ $labels.instance }}"
          todo: The log and the errors of callers name the actors. Deploy the code that has written them.
      - alert: TiebeamWorkflowJournalsLarge
        expr: sum(tiebeam_workflow_large_journals) > 0
        annotations:
          summary: "{{ $value }} workflow instances have filled half of their journal, and stop when it is full"
          todo: tiebeam workflow list --attribute tiebeam.journal=large names them; let each continue as a new instance.
      - alert: TiebeamWorkflowsStuck
        expr: sum(tiebeam_workflow_instances{state="stuck"}) > 0
        annotations:
          summary: "{{ $value }} workflow instances are stuck by a fault of their code"
          todo: They say where; fix the code and retry them.
      - alert: TiebeamWorkflowsWithoutCode
        expr: sum by (definition) (tiebeam_workflow_backlog_instances{reason="code"}) > 0
        for: 5m
        annotations:
          summary: "{{ $value }} instances of {{ $labels.definition }} wait for a node with their code"
          todo: Start a node with the newest code, or cancel them; see docs/operations/workflows.md.
      - alert: TiebeamCommitsSlow
        expr: histogram_quantile(0.99, rate(tiebeam_log_commit_seconds_bucket[5m])) > 1
        for: 5m
        annotations:
          summary: "One of a hundred writes that {{ $labels.instance }} leads takes {{ $value | humanizeDuration }}"
          todo: Check the disks and the CPU of all cores, and the network between them.
      - alert: TiebeamServiceSlow
        expr: histogram_quantile(0.99, rate(tiebeam_cluster_service_seconds_bucket[5m])) > 2.5
        for: 5m
        annotations:
          summary: "One of a hundred calls from {{ $labels.instance }} to {{ $labels.service }} takes {{ $value | humanizeDuration }}"
          todo: tiebeam service describe shows its instances. Add instances, or raise the threshold if its calls are slow by nature.
      - alert: TiebeamServiceErrors
        expr: rate(tiebeam_cluster_service_failures_total[5m]) / rate(tiebeam_cluster_service_attempts_total[5m]) > 0.05 and increase(tiebeam_cluster_service_failures_total[5m]) > 10
        for: 5m
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls from {{ $labels.instance }} to {{ $labels.service }} fail"
          todo: tiebeam service describe shows its instances and their health.
      - alert: TiebeamHttpErrors
        expr: sum by (instance) (rate(tiebeam_admin_responses_total{status="5xx"}[5m])) / sum by (instance) (rate(tiebeam_admin_responses_total[5m])) > 0.05 and on (instance) increase(tiebeam_admin_responses_total{status="5xx"}[5m]) > 10
        for: 5m
        annotations:
          summary: "{{ $value | humanizePercentage }} of the HTTP requests to {{ $labels.instance }} fail with a status of 500 or above"
          todo: tiebeam qa shows which part of the cluster is unavailable.
      - alert: TiebeamScheduleFailing
        expr: increase(tiebeam_scheduler_runs_total{outcome="failed"}[15m]) > 0
        annotations:
          summary: "A run of schedule {{ $labels.schedule }} couldn't be started"
          todo: tiebeam schedule show has the reason. Fix it, then make up for the run with tiebeam schedule trigger.
      - alert: TiebeamDeadLetters
        expr: increase(tiebeam_topics_dead_letters_total[5m]) > 0
        annotations:
          summary: "Group {{ $labels.group }} on {{ $labels.instance }} gives up records of {{ $labels.topic }}"
          todo: Their headers in the dead-letter topic have the errors. Fix the cause, then redrive them with tiebeam group, queue or route.
      - alert: TiebeamBridgeDown
        expr: tiebeam_bridge_up == 0
        for: 2m
        annotations:
          summary: "Bridge {{ $labels.bridge }} on {{ $labels.instance }} copies no records"
          todo: tiebeam bridge status has its last error.
      - alert: TiebeamBridgeDeadLetters
        expr: increase(tiebeam_bridge_dead_letters_total[5m]) > 0
        annotations:
          summary: "Bridge {{ $labels.bridge }} on {{ $labels.instance }} gives up records"
          todo: Their headers in its dead-letter topic have the errors.
      - alert: TiebeamModelFailing
        expr: increase(tiebeam_model_failures_total[10m]) > 2
        annotations:
          summary: "Model {{ $labels.model }} keeps failing on {{ $labels.instance }}"
          todo: tiebeam model list has its last failure.
      - alert: TiebeamModelUnavailable
        expr: increase(tiebeam_model_requests_total{outcome="unavailable"}[5m]) > 0
        annotations:
          summary: "No node could load model {{ $labels.model }} for requests to {{ $labels.instance }}"
          todo: tiebeam model load says why.
      - alert: TiebeamActorsCrashing
        expr: increase(tiebeam_actor_crashes_total[5m]) > 10
        for: 1m
        annotations:
          summary: "{{ $value | humanize }} actors have crashed on {{ $labels.instance }} within five minutes"
          todo: tiebeam events --kind actor.crashed shows the actors and the reasons.
      - alert: TiebeamInstancesCrashing
        expr: increase(tiebeam_agent_failures_total[10m]) > 3
        for: 1m
        annotations:
          summary: "Instances of deployments have failed {{ $value | humanize }} times on {{ $labels.instance }} within ten minutes"
          todo: tiebeam deploy status names them, and tiebeam deploy logs shows their output.
      - alert: TiebeamSamplesDropped
        expr: tiebeam_telemetry_dropped_series > 0
        for: 5m
        annotations:
          summary: "Node {{ $labels.instance }} keeps no samples of {{ $value }} series, so its own alert rules don't see them"
          todo: tiebeam metrics names the metrics. Give their labels fewer values, or raise metrics.bytes_max.
      - alert: TiebeamEventsDropped
        expr: increase(tiebeam_events_dropped_total[5m]) > 0
        annotations:
          summary: "Node {{ $labels.instance }} drops {{ $labels.source }} events"
          todo: It records them faster than the cluster stores them, or the cluster stores none; tiebeam qa shows which.
