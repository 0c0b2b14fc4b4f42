# Alerts on what package metrics exports. Each has a section in docs/runbook.md.
groups:
  - name: 'seda: what users feel'
    rules:
      - alert: SedaStageRefuses
        expr: |
          (
            sum by (bus, stage) (rate(seda_stage_refused_total{reason=~"full|newest|no_credit|shed.*"}[5m]))
          /
            (
              sum by (bus, stage) (rate(seda_stage_refused_total{reason=~"full|newest|no_credit|shed.*"}[5m]))
              + sum by (bus, stage) (rate(seda_stage_accepted_total[5m]))
            )
          ) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Stage {{ $labels.stage }} of bus {{ $labels.bus }} refuses {{ $value | humanizePercentage }} of its publishes for lack of room'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagerefuses
      - alert: SedaStageStandsStill
        # The oldest that waits stays young in a stage that evicts it, and a retry has no age during its pause.
        # Retries may take hours to fill a stage, and never do behind a window of credits.
        expr: |
          clamp_min(seda_stage_oldest_waiting_seconds, 300)
          and (
            (seda_stage_oldest_waiting_seconds > 300)
          or
            ((min_over_time(seda_stage_oldest_waiting_seconds[5m]) > 0) and (seda_stage_oldest_waiting_seconds offset 5m > 0))
          or
            (
              (rate(seda_stage_nacked_total[5m]) > 0)
              and (
                (seda_stage_depth offset 5m > 0.9 * seda_stage_capacity)
                or (seda_stage_waiters offset 5m > 0)
                or (
                  (seda_stage_depth offset 5m > 0)
                  and (increase(seda_stage_nacked_total[5m]) >= increase(seda_stage_entered_total[5m]))
                  and (
                    increase(seda_stage_entered_total[5m])
                    + sum without (reason) (increase(seda_stage_refused_total{reason=~"full|newest|no_credit|shed.*"}[5m])) > 30
                  )
                )
              )
            )
          )
          and (
            (
              (rate(seda_stage_delivered_total[5m]) == 0)
              unless (seda_stage_oldest_in_flight_seconds > 0) < 3 * (
                histogram_quantile(0.75, seda_stage_service_seconds)
                or (
                  (seda_stage_service_seconds_sum / seda_stage_service_seconds_count)
                  unless histogram_quantile(0.75, seda_stage_service_seconds_bucket) < 30
                )
              )
            )
          or
            (
              (rate(seda_stage_retried_total[5m]) > 0)
              and (rate(seda_stage_completed_total[5m]) + rate(seda_stage_hopped_total[5m]) + rate(seda_stage_dead_lettered_total[5m]) == 0)
              unless ignoring (reason) (rate(seda_stage_dropped_total{reason="discarded"}[5m]) > 0)
            )
          )
          and (seda_stage_suspended == 0)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'Work waits for {{ $value | humanizeDuration }} in stage {{ $labels.stage }} of bus {{ $labels.bus }}, and there has been no progress for 5 minutes'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagestandsstill
      - alert: SedaHandlersStuck
        expr: seda_stage_stuck > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} handlers of stage {{ $labels.stage }} of bus {{ $labels.bus }} are cancelled or over their time limit, and have not returned'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedahandlersstuck
      - alert: SedaCallbacksBehind
        # With little traffic it takes hours or days until thousands wait behind one that hangs.
        expr: |
          (seda_bus_callbacks_pending > 4096)
          or ((seda_bus_callbacks_pending > 0) and (increase(seda_bus_callbacks_total[5m]) == 0))
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value | humanize }} completion callbacks of bus {{ $labels.bus }} wait for one that is slow or hangs'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedacallbacksbehind
      - alert: SedaJournalHangs
        expr: (seda_bus_journal_running > 0) and (increase(seda_bus_journal_calls_total[2m]) == 0)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value | humanize }} calls of the journal of bus {{ $labels.bus }} have not returned, and work waits for them'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedajournalhangs
      - alert: SedaShardHeldUp
        # A mean of the scrapes alone would rest on a few of them when a process has just begun or ended.
        # A mean over time alone would carry one scrape across a gap of up to five minutes.
        expr: |
          (sum_over_time(seda_stage_stalled_shards[5m:5s]) / 60 > 0.5)
          and (avg_over_time(seda_stage_stalled_shards[5m]) > 0.5)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'Handlers of stage {{ $labels.stage }} of bus {{ $labels.bus }} hold up {{ $value | printf "%.1f" }} shards on average, and all work whose keys are on them'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedashardheldup
  - name: 'seda: accepted work that was not completed'
    # None of these has a `for`: what was lost all at once would leave the window before the alert fires.
    rules:
      - alert: SedaDeadLetters
        expr: sum by (bus, stage) (increase(seda_stage_dead_lettered_total[10m])) > 5
        labels:
          severity: warning
        annotations:
          summary: 'Stage {{ $labels.stage }} of bus {{ $labels.bus }} has made {{ $value | humanize }} dead letters in 10 minutes'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedadeadletters
      - alert: SedaDeadLettersLost
        expr: increase(seda_bus_letters_evicted_total[15m]) > 0
        labels:
          severity: critical
        annotations:
          summary: 'The dead-letter store of bus {{ $labels.bus }} has thrown {{ $value | humanize }} letters away'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedadeadletterslost
      - alert: SedaWorkExpires
        expr: 'sum by (bus, stage) (increase(seda_stage_dropped_total{reason=~"expired|doomed"}[5m])) > 30'
        labels:
          severity: warning
        annotations:
          summary: 'In stage {{ $labels.stage }} of bus {{ $labels.bus }} {{ $value | humanize }} envelopes missed their deadline in 5 minutes'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedaworkexpires
      - alert: SedaSubscriberDetached
        expr: increase(seda_stage_detached_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: 'Topic {{ $labels.stage }} of bus {{ $labels.bus }} has detached a subscriber, which gets no more copies'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedasubscriberdetached
      - alert: SedaWorkAbandoned
        expr: seda_bus_abandoned_total > 0
        labels:
          severity: critical
        annotations:
          summary: 'Bus {{ $labels.bus }} ended with {{ $value }} envelopes unfinished'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedaworkabandoned
      - alert: SedaJournalErrors
        expr: |
          (increase(seda_bus_journal_errors_total[5m]) > 0)
          or (sum without (reason) (increase(seda_bus_refused_total{reason="store"}[5m])) > 0)
        labels:
          severity: critical
        annotations:
          summary: 'The journal of bus {{ $labels.bus }} refuses entries: after a crash work may be repeated or missing'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedajournalerrors
  - name: 'seda: what somebody should know'
    rules:
      - alert: SedaStageTooSmall
        expr: (seda_stage_offered_load > 0.9 * seda_stage_concurrency) and (max_over_time(seda_stage_busy_workers[5m]) > 0)
        for: 10m
        labels:
          severity: info
        annotations:
          summary: 'Stage {{ $labels.stage }} of bus {{ $labels.bus }} needs {{ $value | printf "%.1f" }} workers, which is close to its limit or above it'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedastagetoosmall
      - alert: SedaHandlersPanic
        expr: sum by (bus, stage) (increase(seda_stage_panics_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: 'Handlers of stage {{ $labels.stage }} of bus {{ $labels.bus }} panic'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedahandlerspanic
      - alert: SedaPaused
        # Here and in the next two, last_over_time keeps a failed scrape from starting the long wait anew.
        expr: last_over_time(seda_bus_paused[3m]) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: 'Admission to bus {{ $labels.bus }} has been paused for half an hour'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedapaused
      - alert: SedaSuspended
        expr: last_over_time(seda_stage_suspended[3m]) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: 'Stage {{ $labels.stage }} of bus {{ $labels.bus }} has been suspended for half an hour'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedasuspended
      - alert: SedaShedderOff
        expr: last_over_time(seda_stage_shedder_enforcing[3m]) == 0
        for: 1h
        labels:
          severity: info
        annotations:
          summary: 'The shedder of stage {{ $labels.stage }} of bus {{ $labels.bus }} has been off for an hour'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedashedderoff
      - alert: SedaSettingExpired
        expr: increase(seda_bus_setting_expiries_total[15m]) > 0
        labels:
          severity: info
        annotations:
          summary: 'A controller of bus {{ $labels.bus }} did not renew its lease, or somebody''s hold has run out'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedasettingexpired
      - alert: SedaControllersFight
        expr: increase(seda_bus_setting_conflicts_total[15m]) > 10
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Bus {{ $labels.bus }} has refused {{ $value | humanize }} changes in 15 minutes, because another controller owns the settings'
          runbook: https://github.com/sedabus/seda/blob/main/docs/runbook.md#sedacontrollersfight
