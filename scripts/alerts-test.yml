# For `promtool test rules`: the alerts whose faults alerts-test.py can't cause. Each instance `good` must stay quiet.
rule_files: [../docs/operations/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'tiebeam_resources_overloaded{instance="full"}', values: 1+0x20}
      - {series: 'tiebeam_resources_overloaded{instance="brief"}', values: 0+0x20}
      - {series: 'tiebeam_resources_overloaded{instance="good"}', values: 0+0x20}
      - {series: 'tiebeam_resources_overloads_total{instance="brief"}', values: 0+0x13 1+0x6}
      - {series: 'tiebeam_resources_overloads_total{instance="good"}', values: 3+0x20}
      - {series: 'tiebeam_resources_alarm{instance="full",resource="memory"}', values: 1+0x20}
      - {series: 'tiebeam_resources_alarm{instance="good",resource="cpu"}', values: 0+0x13 1+0x6}
    alert_rule_test:
      - alertname: TiebeamOverloaded
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: full}
            exp_annotations:
              summary: Node full refuses new work, or has just done so
              todo: Give it more memory or file handles, or move work to other nodes; see docs/operations/resources.md.
          - exp_labels: {instance: brief}
            exp_annotations:
              summary: Node brief refuses new work, or has just done so
              todo: Give it more memory or file handles, or move work to other nodes; see docs/operations/resources.md.
      - alertname: TiebeamResourceLow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: full, resource: memory}
            exp_annotations:
              summary: Node full is low on memory
              todo: Give it more, or move work to other nodes; see docs/operations/resources.md.
  - interval: 1m
    input_series:
      - {series: 'tiebeam_storage_sync_seconds_bucket{instance="slow",le="0.1"}', values: 0+0x20}
      - {series: 'tiebeam_storage_sync_seconds_bucket{instance="slow",le="1"}', values: 0+100x20}
      - {series: 'tiebeam_storage_sync_seconds_bucket{instance="slow",le="+Inf"}', values: 0+100x20}
      - {series: 'tiebeam_storage_sync_seconds_bucket{instance="good",le="0.1"}', values: 0+100x20}
      - {series: 'tiebeam_storage_sync_seconds_bucket{instance="good",le="1"}', values: 0+100x20}
      - {series: 'tiebeam_storage_sync_seconds_bucket{instance="good",le="+Inf"}', values: 0+100x20}
    alert_rule_test:
      - alertname: TiebeamDiskSlow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: slow}
            exp_annotations:
              summary: One of a hundred syncs on slow takes 991ms
              todo: Every acknowledged write waits for that. Look who else uses the disk, or take a faster one.
  - interval: 1m
    input_series:
      - {series: 'tiebeam_actor_refused_messages_total{instance="busy"}', values: 0+50x20}
      - {series: 'tiebeam_actor_dropped_messages_total{instance="busy"}', values: 0+50x20}
      - {series: 'tiebeam_actor_refused_messages_total{instance="good"}', values: 900+1x20}
      - {series: 'tiebeam_actor_dropped_messages_total{instance="good"}', values: 0+0x20}
    alert_rule_test:
      - alertname: TiebeamMessagesLost
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: busy}
            exp_annotations:
              summary: Actors on busy get more messages than they can handle
              todo: Find the process whose mailbox is full, and give it help or less to do.
