# Three nodes, each a pod that keeps its name, its address and its volume. Set `image` to your image.
# Certificates and users are in the Secret `dht`, which docs/guides/deploy.md shows how to create.

apiVersion: v1
kind: ConfigMap
metadata:
  name: dht
data:
  cluster.toml: |
    name   = "pods"
    epoch  = 1
    copies = 3 # any one pod may be down, or lose its volume
    tls    = "."
    users  = "users.toml"

    [[node]]
    name      = "dht-0"
    rule      = "otherwise"
    advertise = "dht-0.dht-nodes"
    tcp       = "0.0.0.0:7401"
    bus       = "0.0.0.0:4222"
    route     = "0.0.0.0:6222"
    http      = "0.0.0.0:8401"

    [[node]]
    name      = "dht-1"
    rule      = "otherwise"
    advertise = "dht-1.dht-nodes"
    tcp       = "0.0.0.0:7401"
    bus       = "0.0.0.0:4222"
    route     = "0.0.0.0:6222"
    http      = "0.0.0.0:8401"

    [[node]]
    name      = "dht-2"
    rule      = "otherwise"
    advertise = "dht-2.dht-nodes"
    tcp       = "0.0.0.0:7401"
    bus       = "0.0.0.0:4222"
    route     = "0.0.0.0:6222"
    http      = "0.0.0.0:8401"
---
# Where clients find the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: dht
  labels: {app: dht}
spec:
  selector: {app: dht}
  ports:
    - {name: redis, port: 7401}
    - {name: nats, port: 4222}
    - {name: https, port: 8401}
---
# Gives each pod the name that the cluster file advertises. New nodes must reach each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: dht-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: dht}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dht
spec:
  maxUnavailable: 1 # two of three copies must answer
  selector:
    matchLabels: {app: dht}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dht
spec:
  serviceName: dht-nodes
  replicas: 3
  podManagementPolicy: Parallel # the first one is ready only when the others are running
  selector:
    matchLabels: {app: dht}
  template:
    metadata:
      labels: {app: dht}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints: # on three machines, if there are three
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: dht}
      containers:
        - name: dht
          image: dht:latest
          imagePullPolicy: IfNotPresent
          args: [node, $(POD)]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: DHT_CONFIG, value: /etc/dht/cluster.toml}
            - {name: XDG_DATA_HOME, value: /data}
          volumeMounts:
            - {name: cluster, mountPath: /etc/dht, readOnly: true}
            - {name: keys, mountPath: /data}
            - {name: tmp, mountPath: /tmp} # for the values of a large undo
          startupProbe: # it answers after loading its records, which takes over a minute for many millions
            httpGet: {path: /healthz, port: 8401, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: 8401, scheme: HTTPS}
          readinessProbe:
            httpGet: {path: /readyz, port: 8401, scheme: HTTPS}
            periodSeconds: 2
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 1Gi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      volumes:
        - name: cluster
          projected:
            defaultMode: 0440
            sources:
              - configMap: {name: dht}
              - secret: {name: dht}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: keys
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
