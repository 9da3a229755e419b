package report

import (
	"fmt"

	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// A Label identifies an instance to operators.
type Label struct {
	Host string `json:"host,omitempty"` // Options.Host, or the hostname
	Key  string `json:"key,omitempty"`  // of its client, whose number would repeat from cluster to cluster
}

// Clean bounds the size of a label from another process.
func (l Label) Clean() Label {
	return Label{l.Host[:min(len(l.Host), 255)], l.Key[:min(len(l.Key), 32)]}
}

// At names the instance in a message. It includes the address, since the instances on one machine share a hostname.
func (l Label) At(address string) string {
	if l.Host == "" {
		return printable.Escape(address)
	}
	return printable.Escape(fmt.Sprintf("%s (%s)", l.Clean().Host, address))
}
