#!/usr/bin/env bash
# Builds the images that the tests in Kubernetes need, as archives in DIRECTORY. It needs root, buildah and catatonit.
#
#   images.sh DIRECTORY
#
# The images of the example and of the tutorial's service come from their Dockerfiles.
# Nothing is pulled: the base image is a stand-in, into which this machine's Go, shell and caches are mounted.
set -euo pipefail
mkdir -p "$1"
out=$(realpath "$1")
cd "$(dirname "$0")/../.."
dockerfile=examples/kubernetes/Dockerfile
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

offline_buildah() { unshare --net --mount buildah --root "$work/storage" --runroot "$work/state" --storage-driver vfs "$@"; }
build() { offline_buildah build --quiet --pull-never --isolation chroot --network host "$@" >/dev/null; }

mkdir -p "$work"/go/root/{tmp,etc/ssl/certs} "$work"/{pause,tutorial,lease,migrating,released}
cp /etc/ssl/certs/ca-certificates.crt "$work/go/root/etc/ssl/certs"
ln -s usr/bin usr/lib usr/lib64 "$work/go/root"
cat >"$work/go/Dockerfile" <<-END
	FROM scratch
	COPY root /
	ENV PATH=/goroot/bin:/usr/bin GOMODCACHE=/gomodcache GOCACHE=/gocache GOPROXY=off GOTOOLCHAIN=local
END
# The stand-in has the name of the Go release that it stands for, so a Dockerfile that names another does not build.
build --tag "golang:$(go env GOVERSION | grep -oE '[0-9]+\.[0-9]+' | head -n 1)" "$work/go"

build_go() {
	build --volume /usr:/usr:ro --volume "$(go env GOROOT):/goroot:ro" --volume "$(go env GOMODCACHE):/gomodcache:ro" \
		--volume "$(go env GOCACHE):/gocache" --volume "$PWD:$PWD:ro" "$@"
}

go list -deps ./examples/kubernetes >/dev/null # downloads the modules
build_go --file $dockerfile --tag app .

# The tutorial's service is a module of its own, which gets this library from the checkout.
.ci/snippet docs/FIRST-HOUR.md "A complete service" go >"$work/tutorial/main.go"
.ci/snippet docs/FIRST-HOUR.md "Fence the writes" go >"$work/tutorial/export.go"
.ci/snippet docs/FIRST-HOUR.md "Deploy it" dockerfile >"$work/tutorial/Dockerfile"
driver=$(go list -m -f '{{.Path}}@{{.Version}}' github.com/jackc/pgx/v5)
go -C "$work/tutorial" mod init example.com/service 2>/dev/null
go -C "$work/tutorial" mod edit -require "$driver" -replace "github.com/quorumlock/quorumlock=$PWD"
go -C "$work/tutorial" mod tidy 2>/dev/null
build_go --tag tutorial "$work/tutorial"

export CGO_ENABLED=0
# Without optimization, client-go compiles sooner.
go build -trimpath -tags lease -gcflags='k8s.io/...=-N -l -dwarf=false' -ldflags='-s -w' -o "$work/lease/app" ./tests/manifesttest/lease
go build -trimpath -ldflags='-s -w' -o "$work/migrating/app" ./tests/manifesttest/migrating
mkdir "$work/release"
git archive d59d7776 | tar -x -C "$work/release"
go -C "$work/release" build -trimpath -ldflags='-s -w' -o "$work/released/app" ./examples/kubernetes
for image in lease migrating released; do
	printf 'FROM scratch\nCOPY app /\nENTRYPOINT ["/app"]\n' >"$work/$image/Dockerfile"
	build --tag $image "$work/$image"
done

# The first process of each pod only holds its namespaces.
cp "$(command -v catatonit)" "$work/pause"
printf 'FROM scratch\nCOPY catatonit /\nUSER 65535\nENTRYPOINT ["/catatonit", "-P"]\n' >"$work/pause/Dockerfile"
build --tag pause "$work/pause"

for image in app tutorial lease migrating released pause; do
	rm -f "$out/$image.tar"
	offline_buildah push --quiet $image "docker-archive:$out/$image.tar:registry.example/$image:1"
done
