# A dependency is down, and calls are retried after pauses: promtool test rules seda.outage.test.yml
rule_files: [seda.rules.yml]
evaluation_interval: 1m
tests:
  - name: 'SedaStageStandsStill: if all work that comes fails or is refused, however far the stage is from its capacity'
    interval: 1m
    input_series:
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="roomy"}', values: '0x20'}
      - {series: 'seda_stage_depth{bus="shop", stage="roomy"}', values: '0x5 600+600x14'}
      - {series: 'seda_stage_capacity{bus="shop", stage="roomy"}', values: '100000x20'}
      - {series: 'seda_stage_entered_total{bus="shop", stage="roomy"}', values: '0x5 600+600x14'}
      - {series: 'seda_stage_refused_total{bus="shop", stage="roomy", reason="full"}', values: '0x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="roomy"}', values: '0x5 900+900x14'}
      - {series: 'seda_stage_nacked_total{bus="shop", stage="roomy"}', values: '0x5 900+900x14'}
      - {series: 'seda_stage_retried_total{bus="shop", stage="roomy"}', values: '0x5 900+900x14'}
      - {series: 'seda_stage_suspended{bus="shop", stage="roomy"}', values: '0x20'}
      - {series: 'seda_stage_completed_total{bus="shop", stage="roomy"}', values: '7x20'}
      - {series: 'seda_stage_hopped_total{bus="shop", stage="roomy"}', values: '0x20'}
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="roomy"}', values: '0x20'}
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="credit"}', values: '0x20'}
      - {series: 'seda_stage_depth{bus="shop", stage="credit"}', values: '0x5 30x14'}
      - {series: 'seda_stage_capacity{bus="shop", stage="credit"}', values: '100000x20'}
      - {series: 'seda_stage_entered_total{bus="shop", stage="credit"}', values: '0x5 30x14'}
      - {series: 'seda_stage_refused_total{bus="shop", stage="credit", reason="no_credit"}', values: '0x5 600+600x14'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="credit"}', values: '0x5 90+90x14'}
      - {series: 'seda_stage_nacked_total{bus="shop", stage="credit"}', values: '0x5 90+90x14'}
      - {series: 'seda_stage_retried_total{bus="shop", stage="credit"}', values: '0x5 90+90x14'}
      - {series: 'seda_stage_suspended{bus="shop", stage="credit"}', values: '0x20'}
      - {series: 'seda_stage_completed_total{bus="shop", stage="credit"}', values: '7x20'}
      - {series: 'seda_stage_hopped_total{bus="shop", stage="credit"}', values: '0x20'}
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="credit"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 12m
        alertname: SedaStageStandsStill
      - eval_time: 13m
        alertname: SedaStageStandsStill
        exp_alerts:
          - exp_labels: {severity: critical, bus: shop, stage: roomy}
            exp_annotations:
              summary: 'Work waits for 5m 0s in stage roomy of bus shop, and there has been no progress for 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagestandsstill
          - exp_labels: {severity: critical, bus: shop, stage: credit}
            exp_annotations:
              summary: 'Work waits for 5m 0s in stage credit of bus shop, and there has been no progress for 5 minutes'
              runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagestandsstill
  - name: 'SedaStageStandsStill: not for one envelope that fails, alone or beside publishes for later'
    interval: 1m
    input_series:
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="one"}', values: '0x20'}
      - {series: 'seda_stage_depth{bus="shop", stage="one"}', values: '1x20'}
      - {series: 'seda_stage_capacity{bus="shop", stage="one"}', values: '100000x20'}
      - {series: 'seda_stage_entered_total{bus="shop", stage="one"}', values: '1x20'}
      - {series: 'seda_stage_refused_total{bus="shop", stage="one", reason="full"}', values: '0x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="one"}', values: '0+60x20'}
      - {series: 'seda_stage_nacked_total{bus="shop", stage="one"}', values: '0+60x20'}
      - {series: 'seda_stage_retried_total{bus="shop", stage="one"}', values: '0+60x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="one"}', values: '0x20'}
      - {series: 'seda_stage_completed_total{bus="shop", stage="one"}', values: '7x20'}
      - {series: 'seda_stage_hopped_total{bus="shop", stage="one"}', values: '0x20'}
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="one"}', values: '0x20'}
      - {series: 'seda_stage_oldest_waiting_seconds{bus="shop", stage="later"}', values: '0x20'}
      - {series: 'seda_stage_depth{bus="shop", stage="later"}', values: '1+60x20'}
      - {series: 'seda_stage_capacity{bus="shop", stage="later"}', values: '100000x20'}
      - {series: 'seda_stage_entered_total{bus="shop", stage="later"}', values: '1+60x20'}
      - {series: 'seda_stage_refused_total{bus="shop", stage="later", reason="full"}', values: '0x20'}
      - {series: 'seda_stage_delivered_total{bus="shop", stage="later"}', values: '0+3x20'}
      - {series: 'seda_stage_nacked_total{bus="shop", stage="later"}', values: '0+3x20'}
      - {series: 'seda_stage_retried_total{bus="shop", stage="later"}', values: '0+3x20'}
      - {series: 'seda_stage_suspended{bus="shop", stage="later"}', values: '0x20'}
      - {series: 'seda_stage_completed_total{bus="shop", stage="later"}', values: '7x20'}
      - {series: 'seda_stage_hopped_total{bus="shop", stage="later"}', values: '0x20'}
      - {series: 'seda_stage_dead_lettered_total{bus="shop", stage="later"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 15m
        alertname: SedaStageStandsStill
