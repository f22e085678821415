# Clients connect here.
apiVersion: v1
kind: Service
metadata:
  name: shardproxy
spec:
  selector: { app.kubernetes.io/name: shardproxy }
  ports:
    - { name: postgresql, port: 6432, targetPort: postgresql }
---
# The seed of gossip: one name with the addresses of all pods, also of those that are not ready.
apiVersion: v1
kind: Service
metadata:
  name: shardproxy-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: shardproxy }
  ports:
    - { name: gossip-tcp, port: 7946, protocol: TCP }
    - { name: gossip-udp, port: 7946, protocol: UDP }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shardproxy
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: shardproxy }
---
# A StatefulSet, so that a proxy keeps its name in gossip, and its state file: with that it starts while the catalog is down.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shardproxy
spec:
  replicas: 3
  serviceName: shardproxy-peers
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: shardproxy }
  template:
    metadata:
      labels: { app.kubernetes.io/name: shardproxy }
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 75
      securityContext:
        runAsNonRoot: true
        runAsUser: 6432
        runAsGroup: 6432
        fsGroup: 6432
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: shardproxy }
      containers:
        - name: shardproxy
          image: shardproxy
          ports:
            - { name: postgresql, containerPort: 6432 }
            - { name: http, containerPort: 9932 }
            - { name: gossip-tcp, containerPort: 7946, protocol: TCP }
            - { name: gossip-udp, containerPort: 7946, protocol: UDP }
          # A proxy without a state file answers nothing until the catalog does. It may wait for ten minutes.
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # At SIGTERM the proxy refuses new connections and drains. The Service must have stopped sending clients by then.
            preStop:
              exec: { command: [sleep, "5"] }
          resources:
            requests: { cpu: 500m, memory: 512Mi }
            limits: { memory: 2Gi }
          env:
            - { name: GOMEMLIMIT, value: 1700MiB } # the proxy collects garbage before it reaches the limit
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: config, mountPath: /etc/shardproxy, readOnly: true }
            - { name: state, mountPath: /var/lib/shardproxy }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: config
          secret: { secretName: shardproxy, defaultMode: 288 } # 0440
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 1Gi }
