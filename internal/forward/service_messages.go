package forward

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// MethodService is the method of the calls that carry a ServiceRequest, under the key "service".
const MethodService = "lock_service"

// The operations of a ServiceRequest.
const (
	OpOpen         = "open" // only earlier releases send it, and the lock service refuses it
	OpOpenNumbered = "open_numbered"
	OpRenew        = "renew"
	OpClose        = "close"
	OpAcquire      = "acquire"
	OpRelease      = "release"
)

// A ServiceRequest is a call of the lock service that another instance has authorized and forwarded. Like its response,
// it travels between different releases, so its keys must not change.
type ServiceRequest struct {
	Op  string        `json:"op"`
	Age time.Duration `json:"age,omitzero"` // since it reached that instance

	CallerName []byte           `json:"caller_name,omitempty"` // a JSON string would merge names that are not UTF-8
	CallerHost string           `json:"caller_host,omitzero"`
	MaxClients int              `json:"max_clients,omitzero"`
	Quotas     []locktype.Quota `json:"quotas,omitempty"`

	Session  string        `json:"session,omitzero"`
	Owner    string        `json:"owner,omitzero"`
	TTL      time.Duration `json:"ttl,omitzero"`
	Claim    link.Claim    `json:"claim,omitzero"`
	Token    fencing.Token `json:"token,omitzero"`
	Wait     time.Duration `json:"wait,omitzero"`
	Mode     queue.Mode    `json:"mode,omitzero"`
	Permits  int           `json:"permits,omitzero"`
	Limit    int           `json:"limit,omitzero"`
	MaxQueue uint32        `json:"max_queue,omitzero"`
	Delay    time.Duration `json:"delay,omitzero"`
	Value    string        `json:"value,omitzero"`
}

// Encoder returns a function that encodes the request for one attempt, with its age at that moment.
func (q ServiceRequest) Encoder(caller *link.Caller, leaseClock func() time.Duration) func() (json.RawMessage, error) {
	q.CallerName = []byte(caller.Name)
	q.CallerHost = caller.Host
	q.MaxClients = caller.MaxClients
	q.Quotas, _ = caller.Quotas.([]locktype.Quota)
	arrived := leaseClock()
	return func() (json.RawMessage, error) {
		attempt := q // hedged attempts run at the same time
		attempt.Age = leaseClock() - arrived
		return json.Marshal(struct {
			Method  string          `json:"method"`
			Service *ServiceRequest `json:"service"`
		}{MethodService, &attempt})
	}
}

// A ServiceResponse is the result of a ServiceRequest that a replica has carried out.
type ServiceResponse struct {
	Session string        `json:"session,omitzero"`
	Lease   time.Duration `json:"lease,omitzero"`
	Lost    []link.Claim  `json:"lost,omitempty"`
	Grant   link.Grant    `json:"grant,omitzero"`
	Error   *wireError    `json:"error,omitempty"`
}

// DecodeResponse decodes the output of LockService.Serve, and returns the error that the response carries.
func DecodeResponse(output json.RawMessage) (ServiceResponse, error) {
	var r ServiceResponse
	if err := json.Unmarshal(output, &r); err != nil {
		return ServiceResponse{}, fmt.Errorf("%w: the response to a forwarded call: %w", errs.ErrFormat, err)
	}
	if r.Error != nil {
		return r, r.Error
	}
	return r, nil
}
