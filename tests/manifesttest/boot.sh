#!/usr/bin/env bash
# The first process in the namespaces of sandbox.sh. It starts a control plane and the nodes, and then runs the command.
# There is no kube-proxy, so only headless Services work. The command starts the name server, since tests reconfigure it.
set -euo pipefail
[ $$ -eq 1 ] || { echo "boot.sh mounts over system directories: only sandbox.sh may run it" >&2; exit 2; }
dir=$1 cgroup=$2 images=$3 nodes=$4
shift 4
state=$dir/state logs=$dir/logs
scripts=$(dirname "$0")
host=10.99.0.1 # the address of the control plane, the name server and all nodes
zones=(eu-1a eu-1b eu-1c)
[ "$nodes" -gt 1 ] || zones=('') # a laptop's cluster has no zone label
export KUBECONFIG=$state/kubeconfig KUBECACHEDIR=$state/kubecache
export GOGC=400 # there is more memory than processor time
unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY

daemon() { "$scripts/daemon.sh" "$dir" "$@" & } # NAME COMMAND...

await() { # WHAT COMMAND...
	local what=$1 output
	shift
	until output=$("$@" 2>&1); do
		if [ $SECONDS -ge 180 ]; then
			echo "Kubernetes did not start in $SECONDS s: waited in vain until $what. The last output of \"$*\" was:" >&2
			echo "$output" >&2
			exit 1
		fi
		sleep 0.5
	done
}

# Kubernetes and containerd write to these whatever their configuration.
hide_system_directories() {
	local path
	for path in /run /var/lib /var/log; do mount -t tmpfs tmpfs $path; done
}

isolate() {
	local hierarchy
	ip link set lo up
	ip link add pods address 02:00:00:00:00:01 type bridge # without a fixed MAC address, it would change with the pods
	ip address add $host/16 dev pods
	ip link set pods up
	echo "nameserver $host" >"$state/resolv.conf"
	mount --bind "$state/resolv.conf" /etc/resolv.conf
	hide_system_directories
	# A kubelet collects statistics of its own cgroup and all below it, which must not be the whole machine's.
	for hierarchy in /sys/fs/cgroup{/cpu,/cpuacct,}; do # the last is that of cgroup v2
		[ ! -d "$hierarchy/$cgroup" ] || echo 0 >"$hierarchy/$cgroup/daemons/cgroup.procs"
	done
}

start_control_plane() {
	local token key=$state/accounts.key
	token=$(openssl rand -hex 16)
	openssl genrsa -out "$key" 2048 2>/dev/null
	echo "$token,admin,admin,system:masters" >"$state/tokens"
	cat >"$KUBECONFIG" <<-END
		apiVersion: v1
		kind: Config
		current-context: test
		contexts: [{name: test, context: {cluster: test, user: admin}}]
		clusters: [{name: test, cluster: {server: "https://$host:6443", certificate-authority: "$state/pki/apiserver.crt"}}]
		users: [{name: admin, user: {token: "$token"}}]
	END
	daemon etcd etcd --data-dir /var/lib/etcd
	daemon apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address $host --advertise-address $host \
		--cert-dir "$state/pki" --token-auth-file "$state/tokens" --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/16 \
		--service-account-issuer https://kubernetes.default.svc --service-account-key-file "$key" --service-account-signing-key-file "$key" \
		--kubelet-preferred-address-types InternalIP --enable-priority-and-fairness=false --feature-gates PodTopologyLabelsAdmission=true
	await "the API server is ready" kubectl get --raw /readyz
	daemon controllers kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
		--service-account-private-key-file "$key" --root-ca-file "$state/pki/apiserver.crt" --flex-volume-plugin-dir "$state/plugins"
	daemon scheduler kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
	daemon proxy kubectl proxy --port 8001 # a request through it is cheaper than a kubectl
}

# All nodes put their pods on one bridge, with addresses from one pool.
configure_network() {
	mkdir "$state/cni"
	cat >"$state/cni/pods.conflist" <<-END
		{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods",
		 "ipam": {"type": "host-local", "dataDir": "$state/ipam", "ranges": [[{"subnet": "10.99.0.0/16", "gateway": "$host"}]]}}]}
	END
}

# A kubelet changes these settings for the whole machine. Here it changes copies in DIRECTORY, which no other node may share:
# unlike a real setting, a file is empty while it is being written, and a kubelet that reads it then exits.
hide_kernel_settings() { # DIRECTORY
	local setting copy
	for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
		copy=$1/${setting##*/}
		cat "/proc/sys/$setting" >"$copy"
		mount --bind "$copy" "/proc/sys/$setting"
	done
}

# run_node NUMBER [ZONE] runs a containerd and a kubelet. It needs a mount namespace of its own.
run_node() {
	local name=node$1 home=$state/node$1 archive
	hide_system_directories
	mkdir "$home"
	hide_kernel_settings "$home"
	cat >"$home/containerd.toml" <<-END
		version = 2
		root = "/var/lib/containerd" # in memory, since the end of each container syncs this file system
		disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "registry.example/pause:1"
		restrict_oom_score_adj = true # the OOM killer must not prefer the machine's other processes to a pod
		cni = {bin_dir = "/usr/lib/cni", conf_dir = "$state/cni"}
	END
	cat >"$home/kubelet.yaml" <<-END
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		address: $host
		port: $((10300 + $1))
		healthzPort: 0
		authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
		authorization: {mode: AlwaysAllow}
		containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
		cgroupRoot: /$cgroup/$name
		clusterDNS: [$host]
		clusterDomain: cluster.local
		resolvConf: $state/resolv.conf
		podLogsDir: $state/podlogs/$name
		containerLogMaxSize: 1Gi # the audit does not follow a rotated log
		volumePluginDir: $home/plugins
		makeIPTablesUtilChains: false
		localStorageCapacityIsolation: false
		eventRecordQPS: 1
		eventBurst: 10
		oomScoreAdj: 0
		failSwapOn: false
		imageGCHighThresholdPercent: 100 # no image can be pulled again
		evictionHard: {memory.available: 1Mi, nodefs.available: 1Mi, imagefs.available: 1Mi}
	END
	daemon "$name-containerd" containerd --config "$home/containerd.toml"
	await "the containerd of $name answers" ctr version
	shopt -s nullglob # a test of the sandbox itself needs no image
	for archive in "$images"/*.tar; do
		ctr --namespace k8s.io images import "$archive"
		ctr --namespace k8s.io images tag "registry.example/$(basename "$archive" .tar)":{1,2} # for updates
	done
	await "the API server is ready" kubectl get --raw /readyz
	exec kubelet --config "$home/kubelet.yaml" --kubeconfig "$KUBECONFIG" --root-dir /var/lib/kubelet --cert-dir "$home/pki" \
		--housekeeping-interval 1m --hostname-override "$name" --node-ip $host ${2:+--node-labels "topology.kubernetes.io/zone=$2"}
}

start_nodes() {
	local number
	for number in $(seq "$nodes"); do
		daemon "node$number-kubelet" unshare --mount bash -euc "$(declare -p dir state scripts host cgroup images; declare -f)
			run_node $number ${zones[number % ${#zones[@]}]}"
	done
}

# The volumes are on the one disk, so every node can mount them.
create_volumes() {
	local number
	{
		cat <<-END
			apiVersion: storage.k8s.io/v1
			kind: StorageClass
			metadata: {name: disk, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
			provisioner: kubernetes.io/no-provisioner
			volumeBindingMode: WaitForFirstConsumer
		END
		for number in $(seq 20); do # a volume is never used twice
			mkdir "$state/volume$number"
			cat <<-END
				---
				apiVersion: v1
				kind: PersistentVolume
				metadata: {name: volume$number}
				spec: {storageClassName: disk, capacity: {storage: 8Gi}, accessModes: [ReadWriteOncePod], local: {path: "$state/volume$number"},
				  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}
			END
		done
	} | kubectl create --filename - >/dev/null
}

# A node has a taint until it is ready. This prints the nodes that are missing or have a taint.
all_nodes_schedulable() {
	local registered number line status=0
	registered=$(kubectl get nodes --output jsonpath='{range .items[*]}{.metadata.name}:{.spec.taints[*].key}{"\n"}{end}') || return
	for number in $(seq "$nodes"); do
		line=$(grep "^node$number:" <<<"$registered") || line="node$number has not registered"
		if [ "$line" != "node$number:" ]; then
			echo "$line"
			status=1
		fi
	done
	return $status
}

start_kubernetes() {
	configure_network
	start_control_plane
	start_nodes
	create_volumes
	kubectl label namespace default pod-security.kubernetes.io/enforce=restricted >/dev/null
	await "all nodes are schedulable" all_nodes_schedulable
	await "the default service account exists" kubectl get serviceaccount default
	await "the proxy of the API server answers" kubectl --server http://127.0.0.1:8001 get --raw /readyz
	echo "Kubernetes is up after $SECONDS s, with $nodes node(s)"
}

run_command() {
	QUORUMLOCK_TEST_KUBERNETES=$dir "$@" || {
		kubectl get pods,endpointslices,events --all-namespaces --output wide >"$logs/objects.log" 2>&1
		exit 1
	}
}

# daemon.sh writes to this pipe when its daemon has exited.
await_failure() {
	cat "$state/failure" >&2
	exit 1
}

isolate
mkfifo "$state/failure"
await_failure &
{
	start_kubernetes
	run_command "$@"
} &
# The first job to end decides. Meanwhile this shell reaps the orphans of the namespace, and its exit ends all other processes.
wait -n
