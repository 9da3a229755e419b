# shellcheck shell=bash
# The stage kubernetes of .ci/run, which sources this file.

# Debian has a container runtime and an image builder, and conda-forge has Kubernetes, which is kept for later runs in PREFIX.
need_kubernetes() {
	local prefix=$1 package missing=()
	for package in containerd runc containernetworking-plugins iproute2 iptables openssl buildah catatonit postgresql procps; do
		[ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
	done
	[ ${#missing[@]} -eq 0 ] || install_packages "${missing[@]}"
	[ ! -x "$prefix/bin/kubelet" ] || return 0
	command -v micromamba >/dev/null || { echo "install micromamba, which fetches Kubernetes from conda-forge" >&2; exit 1; }
	micromamba create -q -y -p "$prefix" --override-channels -c conda-forge kubernetes-{server,node,client}=1.34 etcd coredns
}

# The manifests of examples/kubernetes, each in a Kubernetes of its own. It runs on request only.
stage_kubernetes() {
	local checkout tests=$PWD/tests/manifesttest
	local prefix=${QUORUMLOCK_TEST_KUBERNETES_PREFIX:-${XDG_CACHE_HOME:-$HOME/.cache}/quorumlock/kubernetes}
	need_kubernetes "$prefix"
	local -x PATH=$prefix/bin:$PATH:/usr/sbin
	"$tests/images.sh" "$scratch/images"
	go build -o /dev/null ./cmd/quorumlock # a test runs it, and should not compile it beside the pods
	go test -c -o "$scratch/manifesttest" "$tests"

	step "the sandbox"
	QUORUMLOCK_TEST_SANDBOX=1 env -C "$tests" "$scratch/manifesttest" -test.v -test.run TestSandbox

	step "manifests"
	# The sandboxes mostly wait, so they run side by side, and take the lock of testenv.Exclusive together.
	exec {checkout}<.
	flock "$checkout"
	trap stop_jobs EXIT
	start_test zones_tutorial_and_drain
	start_test on_nodes 1 app -test.run TestDeploymentInKubernetes
	start_test statefulsets_and_placement
	# With the flags of images.sh, so that client-go is compiled once.
	start_test nice -n 19 go test -vet=all -trimpath -tags lease -gcflags='k8s.io/...=-N -l -dwarf=false' "$tests/lease"
	await_tests

	step "events, beside client-go" # alone: a kubelet that lacks processor time reports a crash after minReadySeconds
	on_nodes 1 "app lease migrating released" -test.run TestEventsInKubernetes -test.parallel 7
	exec {checkout}<&-
}

on_nodes() { # NODES IMAGES FLAG...
	local image images
	images=$(mktemp -d -p "$scratch")
	for image in pause $2; do ln "$scratch/images/$image.tar" "$images"; done
	env -C tests/manifesttest ./sandbox.sh "$images" "$1" "$scratch/manifesttest" -test.v -test.timeout 18m "${@:3}"
}

zones_tutorial_and_drain() {
	on_nodes 6 app -test.run TestStatefulSetInZones &&
		on_nodes 1 tutorial -test.run TestTutorialInKubernetes &&
		on_nodes 3 app -test.run TestDrainInKubernetes
}

statefulsets_and_placement() {
	on_nodes 1 app -test.run TestStatefulSetOnOneNode &&
		on_nodes 1 "app released" -test.run TestStatefulSetOverLastRelease &&
		on_nodes 3 "" -test.run TestPlacementInKubernetes -test.parallel 3
}

started_tests=() # process IDs

# start_test starts a command in the background, and keeps its output.
start_test() {
	start_job "$@" >"$scratch/test-${#started_tests[@]}" 2>&1
	started_tests+=($!)
}

# await_tests prints the output of each command once it has ended, and fails if a command has failed.
await_tests() {
	local i status=0
	for i in "${!started_tests[@]}"; do
		wait "${started_tests[i]}" || status=$?
		cat "$scratch/test-$i"
	done
	return $status
}
