# CONTRIBUTING.md describes the targets. ARGS goes to go test, or to the benchmark.
.PHONY: test lint bench

test:
	CGO_ENABLED=0 go test -short -vet=off ./... $(ARGS)

# go vet takes all packages in one run: it skips a package whose importer it has checked before.
lint:
	! git ls-files -co --exclude-standard '*.go' | xargs gofmt -l | sed 's/$$/: run gofmt -w/' | grep .
	go vet work
	GOGC=400 go run honnef.co/go/tools/cmd/staticcheck@v0.8.2 work
	.ci/errcheck
	go test -short ./internal/testing/lint

bench:
	go run ./bench $(ARGS)
