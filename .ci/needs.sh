# shellcheck shell=bash
# Installs and starts what the stages of .ci/run need. That script sources this file.

install_packages() {
	apt-get update -qq
	DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >/dev/null
}

need_packages() {
	local missing=() program
	for program in redis-server chromium npm curl openssl zsh fish spin gcc nginx haproxy pgbouncer; do
		PATH=$PATH:/usr/sbin command -v "$program" >/dev/null || missing+=("$program")
	done
	/usr/bin/python3 -c "import grpc, grpc_tools" 2>/dev/null || missing+=(python3-grpcio python3-grpc-tools)
	/usr/bin/python3 -c "import redis" 2>/dev/null || missing+=(python3-redis)
	[ -e /usr/include/stdio.h ] || missing+=(libc6-dev) # gcc only recommends it
	[ ${#missing[@]} -eq 0 ] || install_packages "${missing[@]}"
}

need_databases() {
	[ -z "$databases" ] || return 0
	databases=$scratch/databases
	env -u TMPDIR bash fencing/sqlfence/dbtest/services.sh >"$databases" # MariaDB drops root, and could not enter that of prefer_memory
	eval "$(cat "$databases")"
	: "${QUORUMLOCK_TEST_POSTGRES:?PostgreSQL did not start}" "${QUORUMLOCK_TEST_MYSQL:?MariaDB did not start}"
}

# Five replicas sync to one disk, which is a third of the tests' time. What a disk does wrong is simulated, so memory
# will do, if it may hold programs too.
prefer_memory() {
	[ -n "$memory" ] || memory=$(mktemp -d -p /dev/shm || true)
	if [ -n "$memory" ] && cp /bin/true "$memory" && "$memory/true" && [ "$(df --output=avail "$memory" | tail -n 1)" -gt 4000000 ]; then
		export TMPDIR=$memory
	fi
}
