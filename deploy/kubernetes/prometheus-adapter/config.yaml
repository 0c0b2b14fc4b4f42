# A rule for the configuration of prometheus-adapter; in the values of its Helm chart it goes below rules.custom.
# Prometheus must add the labels namespace and pod to what it scrapes.
rules:
  - seriesQuery: 'seda_stage_offered_load{namespace!="",pod!=""}'
    resources:
      overrides:
        namespace: {resource: namespace}
        pod: {resource: pod}
    # The bus and the stage are chosen by the autoscaler, see hpa.yaml.
    # Each counts once, also if it has several series: of two jobs, of two replicas of Prometheus, or with labels of before.
    metricsQuery: 'sum by (<<.GroupBy>>) (max by (<<.GroupBy>>, bus, stage) (<<.Series>>{<<.LabelMatchers>>}))'
