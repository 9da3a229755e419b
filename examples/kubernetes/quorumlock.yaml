# Five replicas with volumes, and workers that lock through them. It runs on one node; kustomization.yaml spreads it over
# three zones. docs/PEERS.md is the manual. Change the image, the storage and the resources.
# Create the Secrets "app-peers" and "app-operator" before you apply this file.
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
  clusterIP: None # the name resolves to all ready pods, which a client tries in turn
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
  minAvailable: 4 # one more than the quorum of QUORUMLOCK_PEERS, however the StatefulSet is scaled
  selector:
    matchLabels: {app: app}
    matchExpressions: # further pods do not vote, and neither do those of a Job
      - {key: apps.kubernetes.io/pod-index, operator: In, values: ["0", "1", "2", "3", "4"]}
---
# A second defense, in case the secret or the token leaks.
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
    - from: # the clients
        - podSelector:
            matchLabels: {app: worker}
        - podSelector:
            matchLabels: {app: app}
      ports:
        - {port: clients}
    - from: # the pods of this namespace; add your ingress controller and Prometheus
        - podSelector: {}
      ports:
        - {port: http}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: app
spec:
  replicas: 5 # at least five; further pods are clients
  serviceName: app-replicas
  podManagementPolicy: Parallel # at the first start, all five must answer before any is ready
  updateStrategy:
    type: RollingUpdate # one pod at a time, the next when this one is ready
    rollingUpdate: {partition: 0} # without this, a pod that you delete during an update returns with the old template
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain # the data survives only on a majority of the volumes
  selector:
    matchLabels: {app: app}
  template:
    metadata:
      labels: {app: app}
    spec:
      terminationGracePeriodSeconds: 35 # preStop takes 5, and app.Serve may take about 25
      automountServiceAccountToken: false
      # These rules are preferences, so that one node is enough. Only a StatefulSet's pods have an index, so a Job's do not count.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: app}
            matchExpressions: [{key: apps.kubernetes.io/pod-index, operator: Exists}]
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: app}
            matchExpressions: [{key: apps.kubernetes.io/pod-index, operator: Exists}]
      affinity: # for nodes without a zone label, where the scheduler ignores both of the constraints above
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: app}
                  matchExpressions: [{key: apps.kubernetes.io/pod-index, operator: Exists}]
      securityContext: # with the container's, this meets the Pod Security Standard "restricted"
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
            - {name: QUORUMLOCK_ADDRESS, value: "$(POD_NAME).app-replicas:7000"}
            - name: QUORUMLOCK_PEERS
              value: >-
                app-0.app-replicas:7000, app-1.app-replicas:7000, app-2.app-replicas:7000,
                app-3.app-replicas:7000, app-4.app-replicas:7000
            # No pod starts without this Secret. If your pods already take locks without it, follow "Turn it on" in docs/SECURITY.md.
            - name: QUORUMLOCK_SECRET
              valueFrom: {secretKeyRef: {name: app-peers, key: secret}}
            - name: QUORUMLOCK_ALLOW_PLAINTEXT # this key exists only while you turn the secret on or off
              valueFrom: {secretKeyRef: {name: app-peers, key: allow-plaintext, optional: true}}
            - name: QUORUMLOCK_ZONE # from Kubernetes 1.35 on; before, the pod has no such label and this is empty
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - {name: QUORUMLOCK_OWNER, value: "$(POD_NAME)"}
            - {name: QUORUMLOCK_LISTEN, value: ":7000"}
            - {name: QUORUMLOCK_DIR, value: /data/quorumlock}
            - name: POD_INDEX # from 5 on, the pod is a client of REPLICAS
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - {name: REPLICAS, value: "http://app-locks:7100"}
            - name: OPERATOR_TOKEN # opens the clients' port and the dashboard to other pods, and allows the dashboard's actions
              valueFrom: {secretKeyRef: {name: app-operator, key: token}}
            - {name: HTTP, value: ":8080"}
            - {name: CLIENTS, value: ":7100"}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: DASHBOARD_HOSTS # the names of the Service "app"; the dashboard refuses other names
              value: app app.$(NAMESPACE) app.$(NAMESPACE).svc app.$(NAMESPACE).svc.cluster.local
          ports:
            - {name: raft, containerPort: 7000}
            - {name: clients, containerPort: 7100}
            - {name: http, containerPort: 8080}
          lifecycle:
            preStop: {sleep: {seconds: 5}} # requests still arrive until every node has seen that the pod is stopping
          startupProbe: # the pod is not ready before this has passed once, so a rolling update waits for its vote
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1000000 # never restart a pod that waits for a quorum
          livenessProbe: # does not fail for lack of a quorum
            httpGet: {path: /live, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # or your own check: with /ready, an outage of locks would take every pod out of the Service
            httpGet: {path: /live, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 1Gi} # no CPU limit: a throttled process renews late and loses its locks
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: backup, mountPath: /backup, readOnly: true}
      volumes:
        - name: backup # exists only during a restore
          secret: {secretName: app-backup, optional: true}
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
  replicas: 2
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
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
            - name: OPERATOR_TOKEN # the replicas refuse a client without it
              valueFrom: {secretKeyRef: {name: app-operator, key: token}}
            - {name: HTTP, value: ":8080"}
          ports:
            - {name: http, containerPort: 8080}
          livenessProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # a client has no vote to wait for
            httpGet: {path: /live, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 256Mi}
