# Any number of identical pods that lock through each other, with no volumes to keep. docs/KUBERNETES.md
# is the manual. Change the image, the resources and the name "app", also in the variables.
# For a first start, create the Secret "app-peers" before you apply this file.
# IF YOUR PODS ALREADY TAKE LOCKS, DO NOT APPLY IT AS IT IS: see "If your pods already take locks" in that manual.
apiVersion: v1
kind: Service
metadata:
  name: app-peers
  labels: {app: app}
spec:
  clusterIP: None # headless: the name resolves to the addresses of all pods
  publishNotReadyAddresses: true # also to those that start or stop; safety depends on this
  # The second label leaves out pods without the library, such as those of a Job, which would block a bootstrap.
  # If your pods already take locks, ALL OF THEM NEED THAT LABEL FIRST, or a second cluster starts.
  selector: {app: app, quorumlock: peer}
  ports:
    - {name: peers, port: 7000, targetPort: peers}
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
# Only the pods need the peers' port. This is a second defense, in case the secret leaks.
# This also blocks the tunnel port of a service mesh. Read "Service meshes" in docs/KUBERNETES.md before you open it.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: app-peers
spec:
  podSelector:
    matchLabels: {app: app}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: app}
      ports:
        - {port: peers}
    - from: # the pods of this namespace; add your ingress controller, Prometheus, and your application's other ports
        - podSelector: {}
      ports:
        - {port: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: app
spec:
  maxUnavailable: 1 # a drain takes one pod at a time
  unhealthyPodEvictionPolicy: AlwaysAllow # and any pod that still waits for a cluster
  # Only the Deployment's pods may match. With one pod of a Job, even a completed one, the budget refuses every eviction.
  selector:
    matchLabels: {app: app, quorumlock: peer}
    matchExpressions:
      - {key: pod-template-hash, operator: Exists} # a Job that takes locks has both labels above
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
spec:
  replicas: 3 # any number; three survive the loss of one machine, and five the loss of two
  minReadySeconds: 15 # a version that crashes within this time replaces no pod
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  selector:
    matchLabels: {app: app}
  template:
    metadata:
      labels: {app: app, quorumlock: peer}
      annotations: # an emptyDir otherwise keeps the autoscaler from removing the node; no later pod needs this one's files
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: tmp
    spec:
      terminationGracePeriodSeconds: 35 # preStop takes 5, and app.Serve may take about 25
      automountServiceAccountToken: false # discovery needs only DNS
      # A failed node or zone should take few voters. These rules are only preferences, so that one node is enough.
      # With matchLabelKeys, the old pods of a rolling update do not count. Otherwise one node often ends up with a quorum.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: app}
          matchLabelKeys: [pod-template-hash]
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: app}
          matchLabelKeys: [pod-template-hash]
      affinity: # for nodes without a zone label, where the scheduler ignores both of the constraints above
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: app}
                matchLabelKeys: [pod-template-hash]
      securityContext: # with the container's, this meets the Pod Security Standard "restricted"
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: app
          image: registry.example/app:1
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - {name: QUORUMLOCK_DISCOVER, value: "app-peers:7000"}
            # "app-peers" lists a pod while its container restarts, so a voter can resume from its log after any backoff.
            # That is false if anything takes a pod out of that Service and puts it back, as by changing its labels.
            # Remove the variable then, or a second cluster can start.
            - {name: QUORUMLOCK_STAYS_LISTED, value: "true"}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # Choose the name once, because a rolling update cannot change it.
            - {name: QUORUMLOCK_CLUSTER, value: app.$(NAMESPACE)}
            # No pod starts without this Secret. If other pods already take locks, read the top of this file before you create it.
            - name: QUORUMLOCK_SECRET
              valueFrom: {secretKeyRef: {name: app-peers, key: secret}}
            - name: QUORUMLOCK_ALLOW_PLAINTEXT # this key exists only while you turn the secret on or off
              valueFrom: {secretKeyRef: {name: app-peers, key: allow-plaintext, optional: true}}
            - name: QUORUMLOCK_ZONE # optional; empty before Kubernetes 1.35, where pods have no such label
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            # The library does not read the next two. The tutorial's service reads the first, and examples/kubernetes both.
            - {name: HTTP, value: ":8080"}
            - name: DASHBOARD_HOSTS # the names of the Service "app", for other pods that read the dashboard with the token
              value: app app.$(NAMESPACE) app.$(NAMESPACE).svc app.$(NAMESPACE).svc.cluster.local
          envFrom:
            - secretRef: {name: app, optional: true} # your application's secrets, such as DATABASE_URL or OPERATOR_TOKEN
          ports:
            - {name: peers, containerPort: 7000}
            - {name: http, containerPort: 8080}
          lifecycle:
            preStop: {sleep: {seconds: 5}} # requests still arrive until every node has seen that the pod is stopping
          startupProbe: # the pod is not ready before this has passed once, so a rolling update waits until it can take over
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
            - {name: tmp, mountPath: /tmp} # a replica keeps its log here, also through a restart
      volumes:
        - {name: tmp, emptyDir: {}}
