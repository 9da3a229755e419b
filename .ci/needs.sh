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

# need_databases starts PostgreSQL and MariaDB once, and exports their addresses.
need_databases() {
	if [ ! -s "$scratch/databases" ]; then
		# MariaDB drops root, and could not enter the directory of prefer_memory.
		env -u TMPDIR bash fencing/sqlfence/dbtest/services.sh >"$scratch/databases"
	fi
	eval "$(cat "$scratch/databases")"
	: "${QUORUMLOCK_TEST_POSTGRES:?PostgreSQL did not start}" "${QUORUMLOCK_TEST_MYSQL:?MariaDB did not start}"
}

memory=/dev/shm/quorumlock-${scratch##*/}

# Five replicas sync to one disk, which is a third of the tests' time. What a disk does wrong is simulated, so memory
# will do, if it has 4 GB and may hold programs too.
prefer_memory() {
	local program
	[ -w /dev/shm ] || return 0
	[ "$(df --output=avail /dev/shm | tail -n 1)" -gt 4000000 ] || return 0
	(umask 077 && mkdir -p "$memory")
	program=$(mktemp -d -p "$memory")/true
	if cp /bin/true "$program" && "$program" 2>/dev/null; then
		export TMPDIR=$memory
	fi
}

stop_needs() {
	rm -rf "$memory"
	[ ! -e "$scratch/databases" ] || bash fencing/sqlfence/dbtest/services.sh stop
}
