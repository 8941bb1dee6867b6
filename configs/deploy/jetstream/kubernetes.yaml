# Two nodes without a disk, on an existing NATS cluster with JetStream. Each node is a Deployment of two pods:
# one is active, the other is a standby. Set `nats` to your NATS servers, and both `image` fields to your image.

apiVersion: v1
kind: ConfigMap
metadata:
  name: dht
data:
  cluster.toml: |
    name     = "diskless"
    epoch    = 1
    copies   = 1      # one node owns each key; its stream is replicated
    nats     = ["nats://nats:4222"]
    journal  = "jetstream"
    replicas = 3
    memory   = "64MB" # cache in each process; other values are read from the stream

    [[node]]
    name = "north"
    rule = "otherwise"
    http = "0.0.0.0:8401"

    [[node]]
    name = "south"
    rule = "otherwise"
    http = "0.0.0.0:8402"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dht-north
spec:
  replicas: 2
  # There is no readiness probe: a standby never passes /readyz, so a rollout would wait for it forever.
  # Instead a new pod gets a few seconds to read the stream before an old one is stopped.
  minReadySeconds: 10
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels: {app: dht, node: north}
  template:
    metadata:
      labels: {app: dht, node: north}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints: # on two machines, if there are two
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: dht, node: north}
      containers:
        - name: dht
          image: dht:latest
          imagePullPolicy: IfNotPresent
          args: [node, north, --standby, --insecure]
          env:
            - {name: DHT_CONFIG, value: /etc/dht/cluster.toml}
          volumeMounts:
            - {name: cluster, mountPath: /etc/dht, readOnly: true}
            - {name: tmp, mountPath: /tmp} # for the values of a large undo
          livenessProbe:
            httpGet: {path: /healthz, port: 8401}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      volumes:
        - name: cluster
          configMap: {name: dht}
        - name: tmp
          emptyDir: {}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dht-south
spec:
  replicas: 2
  minReadySeconds: 10
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels: {app: dht, node: south}
  template:
    metadata:
      labels: {app: dht, node: south}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints: # on two machines, if there are two
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: dht, node: south}
      containers:
        - name: dht
          image: dht:latest
          imagePullPolicy: IfNotPresent
          args: [node, south, --standby, --insecure]
          env:
            - {name: DHT_CONFIG, value: /etc/dht/cluster.toml}
          volumeMounts:
            - {name: cluster, mountPath: /etc/dht, readOnly: true}
            - {name: tmp, mountPath: /tmp} # for the values of a large undo
          livenessProbe:
            httpGet: {path: /healthz, port: 8402}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      volumes:
        - name: cluster
          configMap: {name: dht}
        - name: tmp
          emptyDir: {}
