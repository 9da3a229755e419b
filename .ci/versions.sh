# shellcheck shell=bash
# What .ci/pin, .ci/release and .ci/install know about versions and tags. They source it at the top of the checkout.
export GOWORK=off
root=$(go list -m)
modules=$(.ci/modules)

# A release has one of the forms that Go, npm and Python all sort alike.
number='(0|[1-9][0-9]*)'
release_pattern="^v$number\.$number\.$number(-(alpha|beta|rc)\.$number)?\$"

fail() {
	printf '%s\n' "$@" >&2
	exit 1
}

is_release() { [[ $1 =~ $release_pattern ]]; }

is_ancestor() { git merge-base --is-ancestor "$1" "$2" 2>/dev/null; }

has_tag() { git show-ref -q --verify "refs/tags/$1"; }

# highest prints the highest of the releases on its input. For sort, a tilde marks a prerelease.
highest() { sed -nE "/$release_pattern/p" | tr - '~' | sort -V | tail -n 1 | tr '~' -; }

# last_release prints the highest release that is tagged in the history of a commit, if any.
last_release() { git tag --list --merged "$1" 'v[01].*' | highest; }

# release_tags prints the tags of a release. Go finds the versions of a module in the tags that begin with its directory.
release_tags() {
	local module
	echo "$1"
	for module in $modules; do echo "$module/$1"; done
}

# required_root prints the version of the root that the go.mod file on its input requires.
required_root() { sed -nE "s|^(require)?[[:space:]]+$root (v[^ ]+).*|\2|p"; }

# require_version makes each module that requires a path require it at a version. That includes the modules that are not published,
# because go mod tidy would raise them to that version.
require_version() { # PATH VERSION
	local file
	for file in $(git grep -lF "$1 v" -- '*/go.mod'); do go mod edit -require "$1@$2" "$file"; done
}

# base_release prints the release that a version is or follows. A pseudo-version from before the first tag has none.
base_release() {
	if is_release "$1"; then
		echo "$1"
	elif [[ $1 =~ ^(v[0-9]+\.[0-9]+)\.([0-9]+)-0\.[0-9]{14}- ]]; then
		echo "${BASH_REMATCH[1]}.$((BASH_REMATCH[2] - 1))"
	elif [[ $1 =~ ^(.+)\.0\.[0-9]{14}- ]]; then
		echo "${BASH_REMATCH[1]}"
	fi
}

# The modules share one pin, as .ci/pin -check sees to.
pin_file=${modules%%$'\n'*}/go.mod
pin=$(required_root <"$pin_file")

pinned_commit() {
	if is_release "$pin"; then
		echo "refs/tags/$pin"
	else
		echo "${pin##*-}"
	fi
}

# preparing_commit prints the commit that made the modules require a release, or nothing while that change is not committed.
preparing_commit() {
	[ "$(git show "HEAD:$pin_file" | required_root)" = "$pin" ] || return 0
	git log -1 --format=%h -G"$root $pin\$" -- "$pin_file"
}

# awaits_tags succeeds if .ci/release has prepared the pin, and neither its tag nor another change has followed.
awaits_tags() {
	local commit
	is_release "$pin" || return 1
	! has_tag "$pin" || return 1
	commit=$(preparing_commit)
	git diff --quiet "${commit:-HEAD}" HEAD
}

# how_to_begin_again prints what to do with a release whose push was refused.
how_to_begin_again() {
	echo "If you have never pushed $1, delete its tags, drop its commit, and begin again:"
	echo
	echo "    git tag -d \$(git tag --list $1 '*/$1')"
}

# require_tags exits unless this clone has the release that the pin builds on. Without it, a new pin would sort below that release.
require_tags() {
	local base commit undo
	if [ "$(git rev-parse --is-shallow-repository)" = true ]; then
		fail "This clone is shallow, and the pin needs the history. Fetch it:" "" "    git fetch --unshallow --tags"
	fi
	base=$(base_release "$pin")
	[ -n "$base" ] || return 0
	if has_tag "$base"; then
		is_ancestor "refs/tags/$base" HEAD && return
		fail "The modules require the root at $pin, but the tag $base is not in the history of HEAD." "$(how_to_begin_again "$base")"
	fi

	local message=("The modules require the root at $pin, but this clone has no tag $base. Fetch the tags:" "" "    git fetch --tags https://$root")
	if is_release "$pin"; then
		commit=$(preparing_commit)
		undo="git revert $commit"
		[ -n "$commit" ] || undo="git stash"
		message+=("" "If $base was prepared and never tagged, users cannot install the modules of this commit." "Tag it, or take it back:" "" "    $undo")
	fi
	fail "${message[@]}"
}
