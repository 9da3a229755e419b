# Five replicas of an application that locks through each other, and workers that lock through
# them. docs/KUBERNETES.md explains each choice. Change: the image, the storage, and what the
# application needs.
apiVersion: v1
kind: Service
metadata:
  name: app-replicas
  labels: {app: app}
spec:
  clusterIP: None # headless: each pod has a name of its own
  publishNotReadyAddresses: true # they need each other to become ready
  selector: {app: app}
  ports:
    - {name: raft, port: 7000, targetPort: raft}
---
apiVersion: v1
kind: Service
metadata:
  name: app-locks
  labels: {app: app}
spec:
  clusterIP: None # the name has the addresses of all replicas that are ready: a worker goes from one to the next
  selector: {app: app}
  ports:
    - {name: clients, port: 7100, targetPort: clients}
---
apiVersion: v1
kind: Service
metadata:
  name: app
  labels: {app: app}
spec:
  selector: {app: app}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: app
spec:
  maxUnavailable: 1 # two of five may be gone: one on purpose, one by accident
  selector:
    matchLabels: {app: app}
---
# Whoever reaches the port of the replicas can be one of them, unless Options.TLS is set.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: app-replicas
spec:
  podSelector:
    matchLabels: {app: app}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: app}
      ports:
        - {port: raft}
    - from: # who reaches this port can take any lock
        - podSelector:
            matchLabels: {app: worker}
      ports:
        - {port: clients}
    - ports:
        - {port: http}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: app
spec:
  replicas: 5
  serviceName: app-replicas
  podManagementPolicy: Parallel # at the first start, all five must answer before any is ready
  updateStrategy:
    type: RollingUpdate # one pod at a time, the next when this one is ready
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain # the data survives only on a majority of the volumes
  selector:
    matchLabels: {app: app}
  template:
    metadata:
      labels: {app: app}
    spec:
      terminationGracePeriodSeconds: 30 # app.Serve takes up to 25
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone # 2-2-1: no zone has the majority
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app: app}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app: app}
      securityContext: # and the container's: allowed where Pod Security says "restricted"
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: app
          image: registry.example/app:1
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: QUORUMLOCK_ADDRESS, value: "$(POD_NAME).app-replicas:7000"} # by it, each pod knows which replica it is
            - name: QUORUMLOCK_PEERS # at most five: further pods are clients
              value: >-
                app-0.app-replicas:7000, app-1.app-replicas:7000, app-2.app-replicas:7000,
                app-3.app-replicas:7000, app-4.app-replicas:7000
            - name: QUORUMLOCK_ZONE # from Kubernetes 1.35 on; before, the pod has no such label and this is empty
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - {name: QUORUMLOCK_OWNER, value: "$(POD_NAME)"}
            - {name: QUORUMLOCK_LISTEN, value: ":7000"}
            - {name: QUORUMLOCK_DIR, value: /data/quorumlock}
            - name: OPERATOR_TOKEN # who shows it may change things on the page; nobody without
              valueFrom: {secretKeyRef: {name: app-operator, key: token, optional: true}}
            - {name: HTTP, value: ":8080"}
            - {name: CLIENTS, value: ":7100"}
          ports:
            - {name: raft, containerPort: 7000}
            - {name: clients, containerPort: 7100}
            - {name: http, containerPort: 8080}
          startupProbe: # a replica that reads a long log is not dead
            httpGet: {path: /live, port: http}
            periodSeconds: 5
            failureThreshold: 60
          livenessProbe: # fails only if the replica can do nothing any more
            httpGet: {path: /live, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 500m, memory: 256Mi}
            limits: {memory: 1Gi} # no limit of CPU: who is throttled loses leases
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOncePod]
        resources:
          requests: {storage: 8Gi}
---
# Any number of workers. They need no identity, no volume and no order, and may be scaled at any time.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
spec:
  replicas: 10
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          image: registry.example/app:1
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: POD_NAME # the owner of its locks, as others see it
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: REPLICAS, value: "http://app-locks:7100"}
            - {name: HTTP, value: ":8080"}
          ports:
            - {name: http, containerPort: 8080}
          startupProbe: # it answers once it has found a replica
            httpGet: {path: /live, port: http}
            periodSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 256Mi}
