apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: seda-service
  labels:
    app.kubernetes.io/name: seda-service
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: seda-service
  minReplicas: 2
  maxReplicas: 10
  metrics:
    # How many workers the arrivals of a pod need, also those that it has no room for.
    # The target is 70 % of the 8 that a pod has.
    - type: Pods
      pods:
        metric:
          name: seda_stage_offered_load
          selector:
            matchLabels:
              bus: service
              stage: work
        target:
          type: AverageValue
          averageValue: 5600m
    # The fallback. The metric that wants more pods wins, and while one of the two is missing, no pod is taken away.
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: 80
  behavior:
    scaleDown:
      # The highest number of the last five minutes counts, and then one pod a minute goes.
      stabilizationWindowSeconds: 300
      policies:
        - type: Pods
          value: 1
          periodSeconds: 60
