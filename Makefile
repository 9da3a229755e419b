# CONTRIBUTING.md describes the targets. ARGS goes to go test, or to the benchmark.
.PHONY: test lint bench

test:
	CGO_ENABLED=0 go test -short -vet=off ./... $(ARGS)

lint:
	.ci/lint

bench:
	go run ./bench $(ARGS)
