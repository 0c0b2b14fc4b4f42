apiVersion: apps/v1
kind: Deployment
metadata:
  name: seda-service
  labels:
    app.kubernetes.io/name: seda-service
spec:
  # No replicas: their number belongs to the autoscaler, and each apply would reset it.
  selector:
    matchLabels:
      app.kubernetes.io/name: seda-service
  template:
    metadata:
      labels:
        app.kubernetes.io/name: seda-service
      annotations:
        # Many set-ups of Prometheus look for these; its operator wants a PodMonitor instead.
        prometheus.io/scrape: 'true'
        prometheus.io/port: '8080'
        prometheus.io/path: /metrics
    spec:
      # Longer than --endpoints-wait and --grace together. There is no preStop hook, because the service itself goes on
      # serving for --endpoints-wait after SIGTERM. A program that ends its bus at once (bus.Run) needs one that sleeps.
      terminationGracePeriodSeconds: 40
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: service
          image: seda-service:dev
          args:
            - --listen=:8080
            - --concurrency=8 # the target in hpa.yaml is 70 % of it
            - --request-timeout=20s # shorter than --grace: what arrives last is still answered
            - --endpoints-wait=5s
            - --grace=25s
          ports:
            - name: http
              containerPort: 8080
          # Off from SIGTERM on, but never because of load: a full stage refuses in time, and the other pods are as busy.
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 250m
              memory: 64Mi
            limits:
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
