package protocol

import (
	"encoding/json"
	jsonv2 "encoding/json/v2"
)

var (
	// Most fields of a lock are zero. Every release decodes a body into a zero value, so it need not be sent those fields.
	marshalOptions = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsonv2.OmitZeroStructFields(true))
	// The legacy errors cost a further pass over the input.
	unmarshalOptions = jsonv2.JoinOptions(json.DefaultOptionsV1(), json.ReportErrorsWithLegacySemantics(false))
)

// MarshalBody encodes the body of a Response.
func MarshalBody(v any) ([]byte, error) { return jsonv2.Marshal(v, marshalOptions) }

// UnmarshalResponse decodes a Response or its body. v must point to a zero value.
func UnmarshalResponse(b []byte, v any) error { return jsonv2.Unmarshal(b, v, unmarshalOptions) }
