#!/usr/bin/env bash
# Runs a command beside a new Kubernetes, and removes that afterwards. Both are in network, mount and PID namespaces of their
# own, with no route to the outside. It needs root, and the programs that `.ci/run kubernetes` installs on the PATH.
#
#   sandbox.sh IMAGES NODES COMMAND...
#
# IMAGES is a directory with archives from images.sh. If the command fails, the logs of Kubernetes and of all pods are kept.
# The sandbox also fails as soon as one of its daemons exits.
set -euo pipefail
limit=1200 # seconds
images=$(realpath "$1") nodes=$2
shift 2
dir=$(mktemp -d -t quorumlock-kubernetes.XXXXXX)
cgroup=${dir##*/}
mapfile -t hierarchies < <(awk '$3 ~ /^cgroup2?$/ {print $2}' /proc/mounts)

# The kernel ends the processes of a PID namespace after its first one, so their cgroups take a moment to empty.
remove_cgroups() {
	local hierarchy deadline=$((SECONDS + 60))
	for hierarchy in "${hierarchies[@]}"; do
		while [ -d "$hierarchy/$cgroup" ] && ! find "$hierarchy/$cgroup" -depth -type d -delete 2>/dev/null; do
			[ $SECONDS -lt $deadline ] || { echo "$hierarchy/$cgroup is still in use" >&2; return 1; }
			sleep 0.1
		done
	done
}

clean_up() {
	local status=$? job
	for job in $(jobs -pr); do kill -KILL -- "-$job" || true; done # timeout leads a process group
	remove_cgroups || status=1
	rm -rf --one-file-system "$dir/state"
	if [ "$status" -eq 0 ]; then rm -rf "$dir"; else echo "the logs are in $dir/logs" >&2; fi
	exit "$status"
}
trap clean_up EXIT
trap 'exit 1' HUP INT TERM

# With cgroup v2, a cgroup has only the controllers that its parent passes down, and a kubelet exits if its root lacks one.
pass_down_controllers() {
	local parent controller
	for parent in /sys/fs/cgroup{,"/$cgroup"}; do
		for controller in cpu cpuset hugetlb memory pids; do
			if grep -qw $controller "$parent/cgroup.controllers"; then echo "+$controller" >"$parent/cgroup.subtree_control"; fi
		done
	done
}

# set_limit writes a setting of the sandbox's cgroup, in the hierarchy that has it.
set_limit() { # FILE VALUE
	local hierarchy
	for hierarchy in "${hierarchies[@]}"; do
		[ ! -f "$hierarchy/$cgroup/$1" ] || echo "$2" >"$hierarchy/$cgroup/$1"
	done
}

mkdir "$dir"/{state,logs}
for hierarchy in "${hierarchies[@]}"; do
	for child in "" /daemons $(seq -f /node%g "$nodes"); do
		path=$hierarchy/$cgroup$child
		mkdir "$path"
		# With cgroup v1, a new cpuset has no processors.
		[ ! -f "$hierarchy/cpuset.mems" ] || for file in cpuset.cpus cpuset.mems; do cat "$hierarchy/$file" >"$path/$file"; done
	done
done
[ ! -f /sys/fs/cgroup/cgroup.controllers ] || pass_down_controllers
set_limit memory.limit_in_bytes 6G
set_limit memory.max 10G # cgroup v2 also counts the daemons, and their files in memory
# On a busy machine, a whole Kubernetes needs more than the share of one process.
set_limit cpu.shares 4096
set_limit cpu.weight 400

# In the background, since bash runs a trap only between commands or during wait.
timeout --signal KILL $limit unshare --net --mount --pid --mount-proc --fork --kill-child \
	bash "$(dirname "$0")/boot.sh" "$dir" "$cgroup" "$images" "$nodes" "$@" &
wait $! || {
	status=$?
	[ $SECONDS -lt $limit ] || echo "waited $limit s in vain until this command ends: $*" >&2
	exit $status
}
