package remote

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

const (
	// maxErrorText bounds the message of an error, which may quote a request. Valid names and owners leave it below that.
	maxErrorText = 4 << 10
	// maxSetting is longer than any valid timeout, compression or protocol version.
	maxSetting = 64
)

// abbreviate returns err, or if its text is too long, an error with the beginning and the end of that. The end has the rule.
func abbreviate(err error) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	if len(text) <= maxErrorText {
		return err
	}
	const kept = 256 // bytes at each end
	head, tail := strings.ToValidUTF8(text[:kept], ""), strings.ToValidUTF8(text[len(text)-kept:], "")
	return fmt.Errorf("%s... (%d bytes omitted) ...%s", head, len(text)-len(head)-len(tail), tail)
}

// quotedHeaders and quotedParameters are what connect quotes in full if it is invalid, before any interceptor runs.
var (
	quotedHeaders    = []string{connectTimeout, grpcTimeout, "Connect-Protocol-Version", "Content-Encoding", "Connect-Content-Encoding", "Grpc-Encoding"}
	quotedParameters = []string{"connect", "compression"}
)

// truncateSettings truncates the values that these keys have in a header or a query. They stay invalid.
func truncateSettings[M http.Header | url.Values](settings M, keys []string) {
	for _, key := range keys {
		if values := settings[key]; len(values) > 0 && len(values[0]) > maxSetting {
			settings[key] = []string{values[0][:maxSetting] + "..."}
		}
	}
}
