module github.com/quorumlock/quorumlock/dashboard/browsertest

go 1.26.0

require (
	github.com/chromedp/cdproto v0.160.1
	github.com/chromedp/chromedp v0.23.1
	github.com/stretchr/testify v1.12.1
)

require golang.org/x/sys v0.50.0 // indirect

require (
	github.com/go-json-experiment/json v0.0.0-20260213210345-44df1a37e875 // indirect
	github.com/quorumlock/quorumlock v0.0.0
	go.yaml.in/yaml/v3 v3.0.6 // indirect
)

replace github.com/quorumlock/quorumlock => ../..
