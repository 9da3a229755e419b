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
	// maxSettingLen exceeds the length of any valid timeout, compression name or protocol version.
	maxSettingLen = 64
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

// quotedHeaders and quotedParameters list the headers and query parameters whose invalid values the connect library
// quotes in full in its errors, before any interceptor runs.
var (
	quotedHeaders    = []string{connectTimeout, grpcTimeout, "Connect-Protocol-Version", "Content-Encoding", "Connect-Content-Encoding", "Grpc-Encoding"}
	quotedParameters = []string{"connect", "compression"}
)

// truncateSettings truncates overlong values of the given keys in a header or a query. A truncated value is still
// invalid.
func truncateSettings[M http.Header | url.Values](settings M, keys []string) {
	for _, key := range keys {
		if values := settings[key]; len(values) > 0 && len(values[0]) > maxSettingLen {
			settings[key] = []string{values[0][:maxSettingLen] + "..."}
		}
	}
}
