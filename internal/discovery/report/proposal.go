package report

import "time"

// A Proposal asks an instance to give up its cluster for a new one.
type Proposal struct {
	Cluster  *Cluster      `json:"cluster"`
	Instance string        `json:"instance"` // Instance and Revision identify the report that the founder has judged
	Revision uint64        `json:"revision"`
	Grace    time.Duration `json:"grace"` // the founder's
}
