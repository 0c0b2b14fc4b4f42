# Each alert fires when it should and is silent when it should be: promtool test rules seda.test.yml
rule_files: [seda.rules.yml]
evaluation_interval: 1m
tests:
  - name: 'SedaStageRefuses: a stage that refuses 10 % fires, one that refuses 2 % does not, nor one that refuses for other reasons'
    interval: 1m
    input_series:
      - {series: 'seda_stage_refused_total{bus="shop", stage="parse", reason="full"}', values: '0+60x20'}
      - {series: 'seda_stage_accepted_total{bus="shop", stage="parse"}', values: '0+540x20'}
      - {series: 'seda_stage_refused_total{bus="shop", stage="store", reason="shed"}', values: '0+12x20'}
      - {series: 'seda_stage_accepted_total{bus="shop", stage="store"}', values: '0+588x20'}
      - {series: 'seda_stage_refused_total{bus="shop", stage="mail", reason="duplicate"}', values: '0+600x20'}
      - {series: 'seda_stage_refused_total{bus="shop", stage="mail", reason="full"}', values: '0x20'}
      - {series: 'seda_stage_accepted_total{bus="shop", stage="mail"}', values: '0+60x20'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaStageRefuses
      - eval_time: 15m
        alertname: SedaStageRefuses
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop, stage: parse}
            exp_annotations:
              summary: 'Stage parse of bus shop refuses 10% of its publishes for lack of room'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagerefuses
  - name: 'SedaStageStandsStill: work waits and no handler starts; not in a suspended stage, nor where handlers get on'
    interval: 1m
    input_series:
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="parse"}', values: '0+60x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="parse"}', values: '7x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="parse"}', values: '0x20'}
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="store"}', values: '0+60x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="store"}', values: '7x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="store"}', values: '1x20'}
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="mail"}', values: '0+60x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="mail"}', values: '0+1x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="mail"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaStageStandsStill
      - eval_time: 10m
        alertname: SedaStageStandsStill
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop, stage: parse}
            exp_annotations:
              summary: 'Work waits for 10m 0s in stage parse of bus shop, and there has been no progress for 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagestandsstill
  - name: 'SedaStageStandsStill: work waits behind what is retried without end; not where some of it gets through'
    interval: 1m
    input_series:
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="ledger"}', values: '0+60x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="ledger"}', values: '0x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="ledger"}', values: '7+2x20'}
      - {series: 'seda_stage_retried_total{bus="shop", stage="ledger"}', values: '0+2x20'}
      - {series: 'seda_stage_completed_total{bus="shop", stage="ledger"}', values: '0x20'}
      - {series: 'seda_stage_hopped_total{bus="shop", stage="ledger"}', values: '7x20'}
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="ledger"}', values: '0x20'}
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="mail"}', values: '0+60x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="mail"}', values: '0x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="mail"}', values: '7+2x20'}
      - {series: 'seda_stage_retried_total{bus="shop", stage="mail"}', values: '0+1x20'}
      - {series: 'seda_stage_completed_total{bus="shop", stage="mail"}', values: '0x20'}
      - {series: 'seda_stage_hopped_total{bus="shop", stage="mail"}', values: '7+1x20'}
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="mail"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: SedaStageStandsStill
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop, stage: ledger}
            exp_annotations:
              summary: 'Work waits for 10m 0s in stage ledger of bus shop, and there has been no progress for 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagestandsstill
  - name: 'SedaStageStandsStill: a backlog that is discarded gets on, also if some of it is retried'
    interval: 1m
    input_series:
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="filter"}', values: '0+60x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="filter"}', values: '0+100x20'}
      - {series: 'seda_stage_retried_total{bus="shop", stage="filter"}', values: '0+1x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="filter"}', values: '0x20'}
      - {series: 'seda_stage_completed_total{bus="shop", stage="filter"}', values: '7x20'}
      - {series: 'seda_stage_hopped_total{bus="shop", stage="filter"}', values: '0x20'}
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="filter"}', values: '0x20'}
      - {series: 'seda_stage_dropped_total{bus="shop", stage="filter", reason="discarded"}', values: '0+99x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: SedaStageStandsStill
  - name: 'SedaStageStandsStill: also if what waits is evicted before it is old, or the stage is full of failed work'
    interval: 1m
    input_series:
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="evicts"}', values: '0x5 20x15'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="evicts"}', values: '7x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="evicts"}', values: '0x20'}
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="mail"}', values: '0x20'}
      - {series: 'seda_stage_depth{bus="shop", stage="mail"}', values: '0x5 1020x15'}
      - {series: 'seda_stage_capacity{bus="shop", stage="mail"}', values: '1024x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="mail"}', values: '0+99x20'}
      - {series: 'seda_stage_nacked_total{bus="shop", stage="mail"}', values: '0+99x20'}
      - {series: 'seda_stage_retried_total{bus="shop", stage="mail"}', values: '0+99x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="mail"}', values: '0x20'}
      - {series: 'seda_stage_completed_total{bus="shop", stage="mail"}', values: '7x20'}
      - {series: 'seda_stage_hopped_total{bus="shop", stage="mail"}', values: '0x20'}
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="mail"}', values: '0x20'}
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="credit"}', values: '0x20'}
      - {series: 'seda_stage_waiters{bus="shop", stage="credit"}', values: '0x5 1x15'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="credit"}', values: '0+9x20'}
      - {series: 'seda_stage_nacked_total{bus="shop", stage="credit"}', values: '0+9x20'}
      - {series: 'seda_stage_retried_total{bus="shop", stage="credit"}', values: '0+9x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="credit"}', values: '0x20'}
      - {series: 'seda_stage_completed_total{bus="shop", stage="credit"}', values: '7x20'}
      - {series: 'seda_stage_hopped_total{bus="shop", stage="credit"}', values: '0x20'}
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="credit"}', values: '0x20'}
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="polls"}', values: '0x20'}
      - {series: 'seda_stage_waiters{bus="shop", stage="polls"}', values: '1x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="polls"}', values: '0+9x20'}
      - {series: 'seda_stage_nacked_total{bus="shop", stage="polls"}', values: '0x20'}
      - {series: 'seda_stage_retried_total{bus="shop", stage="polls"}', values: '0+9x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="polls"}', values: '0x20'}
      - {series: 'seda_stage_completed_total{bus="shop", stage="polls"}', values: '7x20'}
      - {series: 'seda_stage_hopped_total{bus="shop", stage="polls"}', values: '0x20'}
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="polls"}', values: '0x20'}
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="one"}', values: '0x20'}
      - {series: 'seda_stage_depth{bus="shop", stage="one"}', values: '1x20'}
      - {series: 'seda_stage_capacity{bus="shop", stage="one"}', values: '1024x20'}
      - {series: 'seda_stage_waiters{bus="shop", stage="one"}', values: '0x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="one"}', values: '0+1x20'}
      - {series: 'seda_stage_nacked_total{bus="shop", stage="one"}', values: '0+1x20'}
      - {series: 'seda_stage_retried_total{bus="shop", stage="one"}', values: '0+1x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="one"}', values: '0x20'}
      - {series: 'seda_stage_completed_total{bus="shop", stage="one"}', values: '7x20'}
      - {series: 'seda_stage_hopped_total{bus="shop", stage="one"}', values: '0x20'}
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="one"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: SedaStageStandsStill
      - eval_time: 15m
        alertname: SedaStageStandsStill
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop, stage: evicts}
            exp_annotations:
              summary: 'Work waits for 5m 0s in stage evicts of bus shop, and there has been no progress for 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagestandsstill
          - exp_labels: {severity: critical, bus: shop, stage: mail}
            exp_annotations:
              summary: 'Work waits for 5m 0s in stage mail of bus shop, and there has been no progress for 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagestandsstill
          - exp_labels: {severity: critical, bus: shop, stage: credit}
            exp_annotations:
              summary: 'Work waits for 5m 0s in stage credit of bus shop, and there has been no progress for 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagestandsstill
  - name: 'SedaStageStandsStill: not while calls take about as long as they usually do'
    interval: 1m
    input_series:
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="encode"}', values: '0+60x80'}
      - {series: 'seda_stage_oldest_in_flight_seconds{bus="shop", stage="encode"}', values: '0+60x80'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="encode"}', values: '7x80'}
      - {series: 'seda_stage_suspended{bus="shop", stage="encode"}', values: '0x80'}
      - {series: 'seda_stage_service_seconds_sum{bus="shop", stage="encode"}', values: '8400x80'}
      - {series: 'seda_stage_service_seconds_count{bus="shop", stage="encode"}', values: '7x80'}
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="parked"}', values: '0+60x20 0x60'}
      - {series: 'seda_stage_oldest_in_flight_seconds{bus="shop", stage="parked"}', values: '0x80'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="parked"}', values: '7x80'}
      - {series: 'seda_stage_suspended{bus="shop", stage="parked"}', values: '0x80'}
      - {series: 'seda_stage_service_seconds_sum{bus="shop", stage="parked"}', values: '8400x80'}
      - {series: 'seda_stage_service_seconds_count{bus="shop", stage="parked"}', values: '7x80'}
    alert_rule_test:
      - eval_time: 15m
        alertname: SedaStageStandsStill
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop, stage: parked}
            exp_annotations:
              summary: 'Work waits for 15m 0s in stage parked of bus shop, and there has been no progress for 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagestandsstill
      - eval_time: 70m
        alertname: SedaStageStandsStill
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop, stage: encode}
            exp_annotations:
              summary: 'Work waits for 1h 10m 0s in stage encode of bus shop, and there has been no progress for 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagestandsstill
  - name: 'SedaStageStandsStill: also if one call has lifted the mean, or none has ended; not if half are long'
    interval: 1m
    input_series:
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="lifted"}', values: '0+60x20'}
      - {series: 'seda_stage_oldest_in_flight_seconds{bus="shop", stage="lifted"}', values: '0+60x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="lifted"}', values: '7x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="lifted"}', values: '0x20'}
      - {series: 'seda_stage_service_seconds_sum{bus="shop", stage="lifted"}', values: '21606x20'}
      - {series: 'seda_stage_service_seconds_count{bus="shop", stage="lifted"}', values: '7x20'}
      - {series: 'seda_stage_service_seconds_bucket{bus="shop", stage="lifted", le="5"}', values: '6x20'}
      - {series: 'seda_stage_service_seconds_bucket{bus="shop", stage="lifted", le="30"}', values: '6x20'}
      - {series: 'seda_stage_service_seconds_bucket{bus="shop", stage="lifted", le="+Inf"}', values: '7x20'}
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="first"}', values: '0+60x20'}
      - {series: 'seda_stage_oldest_in_flight_seconds{bus="shop", stage="first"}', values: '0+60x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="first"}', values: '7x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="first"}', values: '0x20'}
      - {series: 'seda_stage_service_seconds_sum{bus="shop", stage="first"}', values: '0x20'}
      - {series: 'seda_stage_service_seconds_count{bus="shop", stage="first"}', values: '0x20'}
      - {series: 'seda_stage_service_seconds_bucket{bus="shop", stage="first", le="5"}', values: '0x20'}
      - {series: 'seda_stage_service_seconds_bucket{bus="shop", stage="first", le="30"}', values: '0x20'}
      - {series: 'seda_stage_service_seconds_bucket{bus="shop", stage="first", le="+Inf"}', values: '0x20'}
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="mixed"}', values: '0+60x20'}
      - {series: 'seda_stage_oldest_in_flight_seconds{bus="shop", stage="mixed"}', values: '0+60x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="mixed"}', values: '7x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="mixed"}', values: '0x20'}
      - {series: 'seda_stage_service_seconds_sum{bus="shop", stage="mixed"}', values: '4804x20'}
      - {series: 'seda_stage_service_seconds_count{bus="shop", stage="mixed"}', values: '8x20'}
      - {series: 'seda_stage_service_seconds_bucket{bus="shop", stage="mixed", le="5"}', values: '4x20'}
      - {series: 'seda_stage_service_seconds_bucket{bus="shop", stage="mixed", le="30"}', values: '4x20'}
      - {series: 'seda_stage_service_seconds_bucket{bus="shop", stage="mixed", le="+Inf"}', values: '8x20'}
    alert_rule_test:
      - eval_time: 15m
        alertname: SedaStageStandsStill
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop, stage: lifted}
            exp_annotations:
              summary: 'Work waits for 15m 0s in stage lifted of bus shop, and there has been no progress for 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagestandsstill
          - exp_labels: {severity: critical, bus: shop, stage: first}
            exp_annotations:
              summary: 'Work waits for 15m 0s in stage first of bus shop, and there has been no progress for 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagestandsstill
  - name: 'SedaHandlersStuck'
    interval: 1m
    input_series:
      - {series: 'seda_stage_stuck{bus="shop", stage="parse"}', values: '0x5 2x20'}
      - {series: 'seda_stage_stuck{bus="shop", stage="store"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaHandlersStuck
      - eval_time: 15m
        alertname: SedaHandlersStuck
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop, stage: parse}
            exp_annotations:
              summary: '2 handlers of stage parse of bus shop are cancelled or over their time limit, and have not returned'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedahandlersstuck
  - name: 'SedaCallbacksBehind: thousands that stay fire, a burst does not'
    interval: 1m
    input_series:
      - {series: 'seda_bus_callbacks_pending{bus="shop"}', values: '0x5 9000x20'}
      - {series: 'seda_bus_callbacks_pending{bus="bank"}', values: '0x8 9000 0x20'}
    alert_rule_test:
      - eval_time: 6m
        alertname: SedaCallbacksBehind
      - eval_time: 9m
        alertname: SedaCallbacksBehind
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop}
            exp_annotations:
              summary: '9k completion callbacks of bus shop wait for one that is slow or hangs'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedacallbacksbehind
  - name: 'SedaCallbacksBehind: so do a few of which none begins; not a few that come and go'
    interval: 1m
    input_series:
      - {series: 'seda_bus_callbacks_pending{bus="shop"}', values: '0x5 1+1x20'}
      - {series: 'seda_bus_callbacks_pending{bus="bank"}', values: '1 2 3 4 5 6 7 8 2 3 4 5 6 7 8 9 3 4 5 6 7'}
      - {series: 'seda_bus_callbacks_pending{bus="even"}', values: '1x15 2x10'}
      - {series: 'seda_bus_callbacks_pending{bus="idle"}', values: '0x25'}
      - {series: 'seda_bus_callbacks_total{bus="shop"}', values: '0+1x5 5x20'}
      - {series: 'seda_bus_callbacks_total{bus="bank"}', values: '0+9x20'}
      - {series: 'seda_bus_callbacks_total{bus="even"}', values: '0+1x25'}
      - {series: 'seda_bus_callbacks_total{bus="idle"}', values: '7x25'}
    alert_rule_test:
      - eval_time: 10m
        alertname: SedaCallbacksBehind
      - eval_time: 20m
        alertname: SedaCallbacksBehind
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop}
            exp_annotations:
              summary: '15 completion callbacks of bus shop wait for one that is slow or hangs'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedacallbacksbehind
  - name: 'SedaJournalHangs: not if it is always busy, is idle, or is caught in one of its rare calls'
    interval: 30s
    input_series:
      - {series: 'seda_bus_journal_running{bus="shop"}', values: '0x9 3x20'}
      - {series: 'seda_bus_journal_calls_total{bus="shop"}', values: '0+10x9 100x20'}
      - {series: 'seda_bus_journal_running{bus="busy"}', values: '9x30'}
      - {series: 'seda_bus_journal_calls_total{bus="busy"}', values: '0+10x30'}
      - {series: 'seda_bus_journal_running{bus="rare"}', values: '0x19 1 0x10'}
      - {series: 'seda_bus_journal_calls_total{bus="rare"}', values: '7x20 8x10'}
    alert_rule_test:
      - eval_time: 8m
        alertname: SedaJournalHangs
      - eval_time: 10m
        alertname: SedaJournalHangs
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop}
            exp_annotations:
              summary: '3 calls of the journal of bus shop have not returned, and work waits for them'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedajournalhangs
  - name: 'SedaShardHeldUp: a handler that does not return fires, one that is slow now and then does not'
    interval: 1m
    input_series:
      - {series: 'seda_stage_stalled_shards{bus="shop", stage="parse"}', values: '0x5 1x20'}
      - {series: 'seda_stage_stalled_shards{bus="shop", stage="mail"}', values: '0 0 1 0 0 0 0 1 0 0 0 0 1 0 0 0 0 1 0 0'}
    alert_rule_test:
      - eval_time: 4m
        alertname: SedaShardHeldUp
      - eval_time: 15m
        alertname: SedaShardHeldUp
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop, stage: parse}
            exp_annotations:
              summary: 'Handlers of stage parse of bus shop hold up 1.0 shards on average, and all work whose keys are on them'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedashardheldup
  - name: 'SedaShardHeldUp: a short stall does not fire for being the first or the last that is seen of a process'
    interval: 15s
    input_series:
      - {series: 'seda_stage_stalled_shards{bus="shop", stage="parse", pod="new"}', values: '_x40 8 0x40'}
      - {series: 'seda_stage_stalled_shards{bus="shop", stage="parse", pod="gone"}', values: '0x26 1x7 stale'}
    alert_rule_test:
      - eval_time: 12m
        alertname: SedaShardHeldUp
      - eval_time: 13m
        alertname: SedaShardHeldUp
  - name: 'SedaShardHeldUp: nor for being the last before a gap that nothing marks, as when Prometheus itself was down'
    interval: 15s
    input_series:
      - {series: 'seda_stage_stalled_shards{bus="shop", stage="parse", pod="gone"}', values: '0x39 1'}
      - {series: 'seda_stage_stalled_shards{bus="shop", stage="parse", pod="back"}', values: '0x39 1 _x15 0x40'}
    alert_rule_test:
      - eval_time: 15m
        alertname: SedaShardHeldUp
      - eval_time: 16m
        alertname: SedaShardHeldUp
  - name: 'SedaDeadLetters: one a minute fires, one in ten minutes does not'
    interval: 1m
    input_series:
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="parse"}', values: '0+1x40'}
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="store"}', values: '0x9 1x9 2x9 3x9'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaDeadLetters
      - eval_time: 30m
        alertname: SedaDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop, stage: parse}
            exp_annotations:
              summary: 'Stage parse of bus shop has made 10 dead letters in 10 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedadeadletters
  - name: 'SedaDeadLetters and SedaWorkExpires: many between two scrapes fire, too'
    interval: 1m
    input_series:
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="parse"}', values: '0x20 900x20'}
      - {series: 'seda_stage_dropped_total{bus="shop", stage="parse", reason="expired"}', values: '0x20 900x20'}
    alert_rule_test:
      - eval_time: 23m
        alertname: SedaDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop, stage: parse}
            exp_annotations:
              summary: 'Stage parse of bus shop has made 900 dead letters in 10 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedadeadletters
      - eval_time: 23m
        alertname: SedaWorkExpires
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop, stage: parse}
            exp_annotations:
              summary: 'In stage parse of bus shop 900 envelopes missed their deadline in 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedaworkexpires
  - name: 'SedaDeadLettersLost'
    interval: 1m
    input_series:
      - {series: 'seda_bus_letters_evicted_total{bus="shop"}', values: '0x10 15x20'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaDeadLettersLost
      - eval_time: 12m
        alertname: SedaDeadLettersLost
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop}
            exp_annotations:
              summary: 'The dead-letter store of bus shop has thrown 15 letters away'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedadeadletterslost
  - name: 'SedaWorkExpires: what a handler discards does not count'
    interval: 1m
    input_series:
      - {series: 'seda_stage_dropped_total{bus="shop", stage="parse", reason="expired"}', values: '0+60x20'}
      - {series: 'seda_stage_dropped_total{bus="shop", stage="store", reason="discarded"}', values: '0+60x20'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaWorkExpires
      - eval_time: 15m
        alertname: SedaWorkExpires
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop, stage: parse}
            exp_annotations:
              summary: 'In stage parse of bus shop 300 envelopes missed their deadline in 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedaworkexpires
  - name: 'SedaSubscriberDetached'
    interval: 1m
    input_series:
      - {series: 'seda_stage_detached_total{bus="shop", stage="orders"}', values: '0x5 1x10'}
      - {series: 'seda_stage_detached_total{bus="shop", stage="prices"}', values: '2x20'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaSubscriberDetached
      - eval_time: 8m
        alertname: SedaSubscriberDetached
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop, stage: orders}
            exp_annotations:
              summary: 'Topic orders of bus shop has detached a subscriber, which gets no more copies'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedasubscriberdetached
  - name: 'SedaWorkAbandoned'
    interval: 1m
    input_series:
      - {series: 'seda_bus_abandoned_total{bus="shop"}', values: '0x10 3x5'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaWorkAbandoned
      - eval_time: 12m
        alertname: SedaWorkAbandoned
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop}
            exp_annotations:
              summary: 'Bus shop ended with 3 envelopes unfinished'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedaworkabandoned
  - name: 'SedaJournalErrors'
    interval: 1m
    input_series:
      - {series: 'seda_bus_journal_errors_total{bus="shop"}', values: '0x10 3x5'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaJournalErrors
      - eval_time: 12m
        alertname: SedaJournalErrors
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop}
            exp_annotations:
              summary: 'The journal of bus shop refuses entries: after a crash work may be repeated or missing'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedajournalerrors
  - name: 'SedaJournalErrors: also when it lets no work in, so that there is nothing else to record'
    interval: 1m
    input_series:
      - {series: 'seda_bus_journal_errors_total{bus="shop"}', values: '0x30'}
      - {series: 'seda_bus_refused_total{bus="shop", reason="store"}', values: '0x10 0+60x20'}
      - {series: 'seda_bus_journal_errors_total{bus="bank"}', values: '0x30'}
      - {series: 'seda_bus_refused_total{bus="bank", reason="store"}', values: '7x30'}
      - {series: 'seda_bus_refused_total{bus="bank", reason="full"}', values: '0+60x30'}
    alert_rule_test:
      - eval_time: 25m
        alertname: SedaJournalErrors
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop}
            exp_annotations:
              summary: 'The journal of bus shop refuses entries: after a crash work may be repeated or missing'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedajournalerrors
  - name: 'SedaStageTooSmall: not where no worker is at work, as without a handler'
    interval: 1m
    input_series:
      - {series: 'seda_stage_offered_load{bus="shop", stage="parse"}', values: '9.5x30'}
      - {series: 'seda_stage_concurrency{bus="shop", stage="parse"}', values: '10x30'}
      - {series: 'seda_stage_offered_load{bus="shop", stage="store"}', values: '8x30'}
      - {series: 'seda_stage_concurrency{bus="shop", stage="store"}', values: '10x30'}
      - {series: 'seda_stage_offered_load{bus="shop", stage="held"}', values: '1x30'}
      - {series: 'seda_stage_concurrency{bus="shop", stage="held"}', values: '1x30'}
      - {series: 'seda_stage_offered_load{bus="shop", stage="ledger"}', values: '0.97x30'}
      - {series: 'seda_stage_concurrency{bus="shop", stage="ledger"}', values: '1x30'}
      - {series: 'seda_stage_busy_workers{bus="shop", stage="parse"}', values: '9.5x30'}
      - {series: 'seda_stage_busy_workers{bus="shop", stage="store"}', values: '8x30'}
      - {series: 'seda_stage_busy_workers{bus="shop", stage="held"}', values: '0x30'}
      - {series: 'seda_stage_busy_workers{bus="shop", stage="ledger"}', values: '1x5 0 1x7 0 1x7 0 1x6'} # long calls, read between two of them
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaStageTooSmall
      - eval_time: 20m
        alertname: SedaStageTooSmall
        exp_alerts:
          - exp_labels: {severity: info, bus: shop, stage: parse}
            exp_annotations:
              summary: 'Stage parse of bus shop needs 9.5 workers, which is close to its limit or above it'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagetoosmall
          - exp_labels: {severity: info, bus: shop, stage: ledger}
            exp_annotations:
              summary: 'Stage ledger of bus shop needs 1.0 workers, which is close to its limit or above it'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagetoosmall
  - name: 'SedaHandlersPanic'
    interval: 1m
    input_series:
      - {series: 'seda_stage_panics_total{bus="shop", stage="parse"}', values: '0x5 1x10'}
      - {series: 'seda_stage_panics_total{bus="shop", stage="store"}', values: '5x20'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaHandlersPanic
      - eval_time: 8m
        alertname: SedaHandlersPanic
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop, stage: parse}
            exp_annotations:
              summary: 'Handlers of stage parse of bus shop panic'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedahandlerspanic
  - name: 'SedaPaused'
    interval: 1m
    input_series:
      - {series: 'seda_bus_paused{bus="shop"}', values: '1x40'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaPaused
      - eval_time: 35m
        alertname: SedaPaused
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop}
            exp_annotations:
              summary: 'Admission to bus shop has been paused for half an hour'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedapaused
  - name: 'SedaSuspended'
    interval: 1m
    input_series:
      - {series: 'seda_stage_suspended{bus="shop", stage="parse"}', values: '1x40'}
      - {series: 'seda_stage_suspended{bus="shop", stage="store"}', values: '0x40'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaSuspended
      - eval_time: 35m
        alertname: SedaSuspended
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop, stage: parse}
            exp_annotations:
              summary: 'Stage parse of bus shop has been suspended for half an hour'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedasuspended
  - name: 'SedaShedderOff'
    interval: 1m
    input_series:
      - {series: 'seda_stage_shedder_enforcing{bus="shop", stage="parse"}', values: '0x70'}
      - {series: 'seda_stage_shedder_enforcing{bus="shop", stage="store"}', values: '1x70'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaShedderOff
      - eval_time: 65m
        alertname: SedaShedderOff
        exp_alerts:
          - exp_labels: {severity: info, bus: shop, stage: parse}
            exp_annotations:
              summary: 'The shedder of stage parse of bus shop has been off for an hour'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedashedderoff
  - name: 'SedaPaused, SedaSuspended and SedaShedderOff: a failed scrape does not start the wait anew; a restart ends them'
    interval: 1m
    input_series:
      - {series: 'seda_bus_paused{bus="shop"}', values: '1x24 stale 1x24 stale 1x19 0x5'}
      - {series: 'seda_bus_paused{bus="gone"}', values: '1x60 stale'}
      - {series: 'seda_stage_suspended{bus="shop", stage="parse"}', values: '1x24 stale 1x24 stale 1x24'}
      - {series: 'seda_stage_shedder_enforcing{bus="shop", stage="parse"}', values: '0x24 stale 0x24 stale 0x24'}
    alert_rule_test:
      - eval_time: 65m
        alertname: SedaPaused
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop}
            exp_annotations:
              summary: 'Admission to bus shop has been paused for half an hour'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedapaused
      - eval_time: 72m
        alertname: SedaPaused
      - eval_time: 65m
        alertname: SedaSuspended
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop, stage: parse}
            exp_annotations:
              summary: 'Stage parse of bus shop has been suspended for half an hour'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedasuspended
      - eval_time: 65m
        alertname: SedaShedderOff
        exp_alerts:
          - exp_labels: {severity: info, bus: shop, stage: parse}
            exp_annotations:
              summary: 'The shedder of stage parse of bus shop has been off for an hour'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedashedderoff
  - name: 'SedaSettingExpired'
    interval: 1m
    input_series:
      - {series: 'seda_bus_setting_expiries_total{bus="shop"}', values: '0x10 1x5'}
    alert_rule_test:
      - eval_time: 0m
        alertname: SedaSettingExpired
      - eval_time: 12m
        alertname: SedaSettingExpired
        exp_alerts:
          - exp_labels: {severity: info, bus: shop}
            exp_annotations:
              summary: 'A controller of bus shop did not renew its lease, or somebody''s hold has run out'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedasettingexpired
  - name: 'SedaControllersFight'
    interval: 1m
    input_series:
      - {series: 'seda_bus_setting_conflicts_total{bus="shop"}', values: '0x10 0+2x40'}
    alert_rule_test:
      - eval_time: 12m
        alertname: SedaControllersFight
      - eval_time: 30m
        alertname: SedaControllersFight
        exp_alerts:
          - exp_labels: {severity: warning, bus: shop}
            exp_annotations:
              summary: 'Bus shop has refused 30 changes in 15 minutes, because another controller owns the settings'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedacontrollersfight
