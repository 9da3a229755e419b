#!/usr/bin/env bash
# Builds the images that the tests in Kubernetes need, as archives in DIRECTORY. It needs root, buildah and catatonit.
#
#   images.sh DIRECTORY
#
# The example's image comes from its Dockerfile. Nothing is pulled: the base image is a stand-in, into which this machine's
# Go, shell and caches are mounted.
set -euo pipefail
mkdir -p "$1"
out=$(realpath "$1")
cd "$(dirname "$0")/../../.."
dockerfile=examples/kubernetes/Dockerfile
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

offline_buildah() { unshare --net --mount buildah --root "$work/storage" --runroot "$work/state" --storage-driver vfs "$@"; }
build() { offline_buildah build --quiet --pull-never --isolation chroot --network host "$@" >/dev/null; }

mkdir -p "$work"/go/root/tmp "$work/pause"
ln -s usr/bin usr/lib usr/lib64 "$work/go/root"
cat >"$work/go/Dockerfile" <<-END
	FROM scratch
	COPY root /
	ENV PATH=/goroot/bin:/usr/bin GOMODCACHE=/gomodcache GOCACHE=/gocache GOPROXY=off GOTOOLCHAIN=local
END
# The stand-in has the name of the Go release that it stands for, so a Dockerfile that names another does not build.
build --tag "golang:$(go env GOVERSION | grep -oE '[0-9]+\.[0-9]+' | head -n 1)" "$work/go"

go list -deps ./examples/kubernetes >/dev/null # downloads the modules
build --file $dockerfile --tag app --volume /usr:/usr:ro --volume "$(go env GOROOT):/goroot:ro" \
	--volume "$(go env GOMODCACHE):/gomodcache:ro" --volume "$(go env GOCACHE):/gocache" .

# The first process of each pod only holds its namespaces.
cp "$(command -v catatonit)" "$work/pause"
printf 'FROM scratch\nCOPY catatonit /\nUSER 65535\nENTRYPOINT ["/catatonit", "-P"]\n' >"$work/pause/Dockerfile"
build --tag pause "$work/pause"

rm -f "$out"/{app,pause}.tar
offline_buildah push --quiet app "docker-archive:$out/app.tar:registry.example/app:1"
offline_buildah push --quiet pause "docker-archive:$out/pause.tar:registry.example/pause:1"
