package remote

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
)

// Each field of each request is tried, so this fails for a new one whose error quotes it in full.
func (c rawCaller) testErrorsAreShort(t *testing.T) {
	long := strings.Repeat("7", 4*maxErrorLen)
	short := func(what string, a *http.Response) string {
		body, err := io.ReadAll(a.Body)
		require.NoError(t, err)
		text := fmt.Sprint(a.Header, string(body), a.Trailer)
		if a.StatusCode != http.StatusOK || a.Header.Get("Grpc-Status")+a.Trailer.Get("Grpc-Status") != "" {
			assert.Less(t, len(text), maxErrorLen, what)
		}
		return text
	}
	for _, method := range each(lockMethods) {
		if method.IsStreamingServer() {
			continue
		}
		for _, field := range each(method.Input().Fields()) {
			for _, value := range []string{`"` + long + `"`, long, "x" + long} {
				body := fmt.Sprintf(`{%q:%s}`, field.Name(), value)
				short(string(field.FullName()), c.do(t, "POST", string(method.Name()), body, "Content-Type", "application/json"))
			}
		}
	}
	for target, body := range map[string]string{
		"Acquire":                      `{"tier":"fast","name":"` + long + `"}`,
		"ClaimTick":                    `{"planned":"9000-01-01T00:00:00Z","job":"` + long + `"}`,
		"/grpc.health.v1.Health/Check": `{"service":"` + long + `"}`,
	} {
		short(target, c.do(t, "POST", target, body, "Content-Type", "application/json"))
	}
	require.Contains(t, c.post(t, 400, "ClaimTick", `{"planned":"9000-01-01T00:00:00Z","job":"j","tick":`+long+`}`)["message"], "tick")
	for _, header := range []string{connectTimeoutHeader, grpcTimeoutHeader, "Connect-Protocol-Version", "Content-Encoding", "Grpc-Encoding", "Content-Type"} {
		short(header, c.do(t, "POST", "List", "{}", "Content-Type", "application/json", header, long))
		short(header, c.do(t, "POST", "List", enveloped(0, ""), "Content-Type", "application/grpc", header, long))
	}
	require.Less(t, len(short("a stream", c.do(t, "POST", "Watch", enveloped(0, "{}"), "Content-Type", "application/connect+json", "Connect-Content-Encoding", long))), maxErrorLen)
	for _, query := range []string{"message={}&encoding=json&compression=", "message={}&encoding=json&connect=", "message={}&encoding=", "name=", "a=%zz"} {
		short(query, c.do(t, "GET", "Describe?"+query+long, ""))
	}
}

func TestAbbreviatedErrorHasBothEnds(t *testing.T) {
	err := truncateError(fmt.Errorf("job %s: must be shorter", strings.Repeat("€", maxErrorLen)))
	require.Regexp(t, `^job €+\.\.\. \(\d+ bytes omitted\) \.\.\.€+: must be shorter$`, err.Error())
}

func TestUnknownFieldsAreNotKept(t *testing.T) {
	var r quorumlockv1.AcquireRequest
	require.NoError(t, protoCodec{}.Unmarshal(protowire.AppendString(protowire.AppendTag(nil, 999, protowire.BytesType), "padding"), &r))
	require.Empty(t, r.ProtoReflect().GetUnknown())
}
