module github.com/quorumlock/quorumlock/internal/testing/apicheck

go 1.26.0

require (
	github.com/quorumlock/quorumlock v0.0.0
	github.com/stretchr/testify v1.12.1
	golang.org/x/exp v0.0.0-20260218203240-3dfff04db8fa
)

require (
	go.yaml.in/yaml/v3 v3.0.6 // indirect
	golang.org/x/sys v0.50.0 // indirect
	golang.org/x/tools v0.52.0 // indirect
)

replace github.com/quorumlock/quorumlock => ../../..
