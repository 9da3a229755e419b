package remote

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

const (
	// maxErrorLen bounds the length of an error message, which may quote the request. Messages that quote valid lock
	// names and owner names are shorter than this.
	maxErrorLen = 4 << 10
	// maxEchoedValueLen bounds the header and query values that an error may repeat. It exceeds the length of any valid
	// timeout, compression name or protocol version.
	maxEchoedValueLen = 64
)

// truncateError returns err if its text is short enough, and otherwise an error with only the start and the end of the
// text. The end is kept because it states the rule that the request violated.
func truncateError(err error) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	if len(text) <= maxErrorLen {
		return err
	}
	const keep = 256 // bytes at each end
	head, tail := strings.ToValidUTF8(text[:keep], ""), strings.ToValidUTF8(text[len(text)-keep:], "")
	return fmt.Errorf("%s... (%d bytes omitted) ...%s", head, len(text)-len(head)-len(tail), tail)
}

// echoedHeaders and echoedParameters list the headers and query parameters whose invalid values the connect library
// quotes in full in its errors, before any interceptor runs.
var (
	echoedHeaders    = []string{connectTimeoutHeader, grpcTimeoutHeader, "Connect-Protocol-Version", "Content-Encoding", "Connect-Content-Encoding", "Grpc-Encoding"}
	echoedParameters = []string{"connect", "compression"}
)

// truncateValues truncates overlong values of the given keys in a header or a query. A truncated value is still
// invalid.
func truncateValues[M http.Header | url.Values](fields M, keys []string) {
	for _, key := range keys {
		if values := fields[key]; len(values) > 0 && len(values[0]) > maxEchoedValueLen {
			fields[key] = []string{values[0][:maxEchoedValueLen] + "..."}
		}
	}
}
