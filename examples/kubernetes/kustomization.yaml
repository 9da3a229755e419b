# quorumlock.yaml for production: kubectl apply -k examples/kubernetes
# It needs five nodes in three zones. A pod stays Pending rather than share a node, or put a quorum into one zone.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [quorumlock.yaml]
patches:
  - target: {kind: StatefulSet}
    patch: | # without minDomains, the pods crowd into the zones and nodes that exist so far
      - op: replace
        path: /spec/template/spec/topologySpreadConstraints
        value:
          - topologyKey: topology.kubernetes.io/zone
            maxSkew: 1
            minDomains: 3
            whenUnsatisfiable: DoNotSchedule
            labelSelector:
              matchLabels: {app: app}
              matchExpressions: # further pods do not vote
                - {key: apps.kubernetes.io/pod-index, operator: In, values: ["0", "1", "2", "3", "4"]}
          - topologyKey: kubernetes.io/hostname
            maxSkew: 1
            minDomains: 5
            whenUnsatisfiable: DoNotSchedule
            labelSelector:
              matchLabels: {app: app}
              matchExpressions: # further pods do not vote
                - {key: apps.kubernetes.io/pod-index, operator: In, values: ["0", "1", "2", "3", "4"]}
