# shellcheck shell=bash
# Lets .ci/install and .ci/release-test act as a user: the go command gets the library from a temporary bare clone, $origin.
# They source this file at the top of the checkout.
# shellcheck source=.ci/versions.sh
. .ci/versions.sh
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
origin=$work/origin.git

# Unpublished versions stay out of the user's module cache. Each run replaces the library in this one, so runs take turns.
upstream=$(go env GOPROXY)
GOPROXY="file://$(go env GOMODCACHE)/cache/download,${upstream%,direct}"
export GOPROXY GOMODCACHE=${XDG_CACHE_HOME:-$HOME/.cache}/quorumlock/install GONOPROXY=$root GONOSUMDB=$root GOBIN=$work/bin
mkdir -p "$GOMODCACHE"
exec {cache_lock}<"$GOMODCACHE"
flock "$cache_lock"

export GIT_ALLOW_PROTOCOL=file GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.file://$origin.insteadOf" GIT_CONFIG_VALUE_0="https://$root"

# With -trimpath, dependencies share the checkout's entries in the build cache. The library cannot, because its version is part of
# the key. Each commit compiles it again, so it is not optimized.
export GOFLAGS="${GOFLAGS:-} -modcacherw -trimpath '-gcflags=$root/...=-N -l -dwarf=false' -ldflags=-w" GOGC=400

# Both scripts give HEAD this version, so they compile it once between them. It is above every real release. It differs for each
# tree, because the go command keeps an index of each version's files in the build cache.
tree=$(git rev-parse 'HEAD^{tree}')
# shellcheck disable=SC2034
head_version=v1.$((1000 + 16#${tree:0:10})).0

# publish_head creates $origin, with HEAD as main and with the tags in its history.
publish_head() {
	git init -q --bare -b main "$origin"
	# It borrows the checkout's objects, and serves them without a search for deltas.
	git rev-parse --path-format=absolute --git-path objects >"$origin/objects/info/alternates"
	git -C "$origin" config pack.window 0
	git -C "$origin" update-ref refs/heads/main "$(git rev-parse HEAD)"
	git for-each-ref --merged HEAD --format='create %(refname) %(objectname)' refs/tags | git -C "$origin" update-ref --stdin

	# The go command's own repository borrows them too. It would otherwise copy the whole history, again after each new tag.
	export GIT_ALTERNATE_OBJECT_DIRECTORIES=$origin/objects

	# Users get what is committed, so the working tree's pin does not count.
	pin=$(git show "HEAD:$pin_file" | required_root)
	if awaits_tags; then
		tag_head "$pin"
	else
		require_tags
		# The borrowed objects include commits that no user can fetch.
		is_ancestor "$(pinned_commit)" HEAD || fail "The modules require the root at $pin, which is not an ancestor of HEAD. Run .ci/pin."
	fi
}

tag_head() { release_tags "$1" | sed 's|.*|create refs/tags/& main|' | git -C "$origin" update-ref --stdin; }

forget_library() { rm -rf "${GOMODCACHE:?}/${root%/*}" "$GOMODCACHE/cache/download/$root" "$GOMODCACHE/cache/vcs"; }

new_module() { # DIRECTORY
	mkdir -p "$1"
	cd "$1" || exit
	go mod init example.com/user 2>/dev/null
}

# quietly prints the output of a command only if it fails.
quietly() { "$@" >"$work/log" 2>&1 || { cat "$work/log" >&2 && false; }; }
