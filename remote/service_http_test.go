package remote

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

// A rawCaller calls a replica as curl would.
type rawCaller struct {
	node   *quorumlock.Node
	server *httptest.Server
}

func TestServiceOverHTTP(t *testing.T) {
	t.Parallel()
	c := rawCaller{node: testcluster.Single(t, quorumlock.Options{})}
	c.server = httptest.NewUnstartedServer(NewHandler(c.node, HandlerOptions{Authorize: func(_ context.Context, a Access) error {
		if a.Name == "secret" {
			return errors.New("not for you")
		}
		return nil
	}}))
	c.server.EnableHTTP2 = true
	c.server.StartTLS()
	t.Cleanup(c.server.Close)
	for name, test := range map[string]func(*testing.T){
		"modes": c.testModes, "unknown enums": c.testUnknownEnums, "ticks": c.testTicks, "GET": c.testGet, "refusals": c.testRefusals,
		"content types": c.testContentTypes, "limits": c.testLimits, "endless body": c.testEndlessBody, "short errors": c.testErrorsAreShort,
	} {
		t.Run(name, test)
	}
}

// do sends a request to a path, or to a method of the lock service. header has names and values in turn.
func (c rawCaller) do(t *testing.T, method, target, body string, header ...string) *http.Response {
	if !strings.HasPrefix(target, "/") {
		target = quorumlockv1connectPath + "/" + target
	}
	r, err := http.NewRequestWithContext(t.Context(), method, c.server.URL+target, strings.NewReader(body))
	require.NoError(t, err)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	a, err := c.server.Client().Do(r)
	require.NoError(t, err)
	t.Cleanup(func() { _ = a.Body.Close() })
	return a
}

func (c rawCaller) post(t *testing.T, status int, method, body string) map[string]any {
	return objectOf(t, status, c.do(t, "POST", method, body, "Content-Type", "application/json"))
}

func objectOf(t *testing.T, status int, a *http.Response) (object map[string]any) {
	t.Helper()
	require.NoError(t, json.NewDecoder(a.Body).Decode(&object))
	require.Equal(t, status, a.StatusCode, "%v", object)
	return object
}

func enveloped(flags byte, message string) string {
	return string(binary.BigEndian.AppendUint32([]byte{flags}, uint32(len(message)))) + message
}

func firstMessage(t *testing.T, a *http.Response) string {
	var head [5]byte
	_, err := io.ReadFull(a.Body, head[:])
	require.NoError(t, err)
	message, err := io.ReadAll(io.LimitReader(a.Body, int64(binary.BigEndian.Uint32(head[1:]))))
	require.NoError(t, err)
	return string(message)
}

func (c rawCaller) testModes(t *testing.T) {
	session := c.post(t, 200, "OpenSession", `{"ttl_ms":300000,"numbered":true}`)["session_id"]
	number := 0
	for mode, want := range map[string]quorumlock.Mode{
		`"shared"`: quorumlock.ModeShared, `"Exclusive","tier":"STRICT"`: quorumlock.ModeExclusive, `"counted","limit":2`: quorumlock.ModeCounted,
	} {
		number++
		claim := fmt.Sprintf(`"session_id":%q,"name":"modes","number":%d`, session, number)
		c.post(t, 200, "Acquire", `{`+claim+`,"mode":`+mode+`}`)
		info, err := c.node.Describe(t.Context(), "modes")
		require.NoError(t, err)
		require.Equal(t, want, info.Mode)
		c.post(t, 200, "Release", `{`+claim+`}`)
	}
}

// This fails for a new enum field that the service does not check.
func (c rawCaller) testUnknownEnums(t *testing.T) {
	var refusals []map[string]any
	for _, method := range each(lockMethods) {
		for _, field := range each(method.Input().Fields()) {
			if field.Enum() == nil {
				continue
			}
			request := dynamicpb.NewMessage(method.Input())
			request.Set(field, protoreflect.ValueOfEnum(77))
			b, err := proto.Marshal(request)
			require.NoError(t, err)
			name := string(method.Name())
			refusals = append(refusals, objectOf(t, 400, c.do(t, "POST", name, string(b), "Content-Type", "application/proto")),
				c.post(t, 400, name, fmt.Sprintf(`{%q:77}`, field.Name())), c.post(t, 400, name, fmt.Sprintf(`{%q:"banana"}`, field.Name())))
		}
	}
	require.NotEmpty(t, refusals)
	for _, refusal := range refusals {
		require.Equal(t, "invalid_argument", refusal["code"])
		require.Regexp(t, `(77|"banana"): must be one of`, refusal["message"])
	}
}

func (c rawCaller) testTicks(t *testing.T) {
	for _, body := range []string{`{"job":"j","planned_at":"2026-01-01T00:00:00Z"}`, `{"job":"j","when":5}`, `{"job":"j"}`} {
		require.Contains(t, c.post(t, 400, "ClaimTick", body)["message"], `"planned"`)
	}
	require.Equal(t, true, c.post(t, 200, "ClaimTick", `{"job":"j","tick":0}`)["claimed"], "the refused calls claimed nothing")
	require.Equal(t, false, c.post(t, 200, "ClaimTick", `{"job":"j","tick":0}`)["claimed"])
}

func (c rawCaller) testGet(t *testing.T) {
	for _, name := range []string{"invoice/INV-55102", "a+b &ä"} {
		begun := time.Now().UnixMilli()
		_, err := c.node.Acquire(t.Context(), name)
		require.NoError(t, err)
		for _, query := range []url.Values{{"name": {name}, "_": {"1"}}, {"encoding": {"json"}, "message": {fmt.Sprintf(`{"name":%q}`, name)}}} {
			asked := time.Now().UnixMilli()
			a := c.do(t, "GET", "Describe?"+query.Encode(), "")
			require.Equal(t, "no-store", a.Header.Get("Cache-Control"))
			holder := objectOf(t, 200, a)["lock"].(map[string]any)["holders"].([]any)[0].(map[string]any)
			since, err := time.Parse(time.RFC3339, holder["since"].(string))
			require.NoError(t, err)
			require.GreaterOrEqual(t, since.UnixMilli(), begun)
			answered := since.UnixMilli() + int64(holder["held_for_ms"].(float64))
			require.True(t, asked <= answered && answered <= time.Now().UnixMilli(), "%v", holder)
		}
	}
	require.Len(t, objectOf(t, 200, c.do(t, "GET", "List?prefix=invoice/", ""))["locks"], 1)
	require.Equal(t, "permission_denied", objectOf(t, 403, c.do(t, "GET", "Describe?name=secret", ""))["code"])
}

func TestHeldFor(t *testing.T) {
	now := time.Now()
	for since, want := range map[time.Duration]float64{-1500 * time.Microsecond: 1, -100 * 24 * time.Hour: 8_640_000_000, time.Minute: 0} {
		require.Equal(t, want, holderToProto(&quorumlock.Holder{AcquiredAt: now.Add(since)}, now).HeldForMs)
	}
}

func (c rawCaller) testRefusals(t *testing.T) {
	for _, r := range []struct {
		method, target, kind, body string
		status                     int
		want                       string
	}{
		{"GET", "Describe", "", "", 400, "name"},
		{"GET", "Describe?name=a&name=b", "", "", 400, "one value"},
		{"GET", "Describe?name=%E4", "", "", 400, "UTF-8"},
		{"GET", "List?prefix=100%", "", "", 400, "percent-encode"},
		{"GET", "List?prefix=a;b", "", "", 400, "percent-encode"},
		{"GET", "List?message={}", "", "", 415, "encoding=json"},
		{"GET", "List", "application/json", `{"prefix":"a"}`, 415, "no body"},
		{"PUT", "List", "", "", 405, "use GET"},
		{"GET", "Acquire?name=a", "", "", 405, "POST"},
		{"GET", "Watch", "", "", 405, "application/connect+json"},
		{"GET", "/grpc.health.v1.Health/Check", "", "", 405, "POST"},
		{"POST", "OpenSession", "", "{}", 415, "application/json"},
		{"POST", "OpenSession", "application/x-www-form-urlencoded", "{}", 415, "application/json"},
		{"POST", "OpenSession", "text/plain; application/json", "{}", 415, "application/json"},
		{"POST", "Watch", "application/json", "{}", 415, "application/connect+json"},
	} {
		refusal := objectOf(t, r.status, c.do(t, r.method, r.target, r.body, "Content-Type", r.kind))
		require.Contains(t, refusal["message"], r.want, "%v", r)
	}
	require.Equal(t, 404, c.do(t, "GET", "Nothing", "").StatusCode)
}

func (c rawCaller) testContentTypes(t *testing.T) {
	_, err := c.node.Acquire(t.Context(), "types")
	require.NoError(t, err)
	for _, parameters := range []string{"", "; charset=utf-8", ";CHARSET=\"UTF-8\"", " ; charset=ISO-8859-1", "; v=1; charset=utf8", "; v=1", ";"} {
		a := c.do(t, "POST", "OpenSession", `{"numbered":true}`, "Content-Type", "Application/JSON"+parameters)
		require.Contains(t, objectOf(t, 200, a), "session_id", parameters)
		require.Empty(t, a.Header.Get("X-Accel-Buffering"))
		require.Equal(t, strings.Contains(strings.ToLower(parameters), "charset"), strings.HasSuffix(a.Header.Get("Content-Type"), "charset=utf-8"))
		objectOf(t, 200, c.do(t, "POST", "/grpc.health.v1.Health/Check", "{}", "Content-Type", "application/json"+parameters))
		for _, kind := range []string{"application/connect+json", "application/grpc+json", "application/grpc-web+json"} {
			a := c.do(t, "POST", "Watch", enveloped(0, `{"prefix":"types"}`), "Content-Type", kind+parameters, "Accept-Encoding", "identity")
			require.Equal(t, "no", a.Header.Get("X-Accel-Buffering"))
			require.Contains(t, firstMessage(t, a), `"omitted_holders"`, kind+parameters)
		}
	}
}

func gzipped(t *testing.T, s string) string {
	var b bytes.Buffer
	z, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed)
	_, err := io.WriteString(z, s)
	require.NoError(t, errors.Join(err, z.Close()))
	return b.String()
}

func (c rawCaller) testLimits(t *testing.T) {
	padded := func(size int) string { return "{}" + strings.Repeat(" ", size-2) }
	bombs := map[int]string{maxHealthRequest: gzipped(t, padded(2*maxHealthRequest)), maxRequestBytes: gzipped(t, padded(2*maxRequestBytes))}
	for path, route := range routes {
		limit := maxHealthRequest
		if strings.HasPrefix(path, quorumlockv1connectPath) {
			limit = maxRequestBytes
		}
		var refusal string
		if route.stream {
			refusal = firstMessage(t, c.do(t, "POST", path, enveloped(1, bombs[limit]), "Content-Type", "application/connect+json",
				"Connect-Content-Encoding", "gzip"))
			refusal = gunzipped(t, refusal)
		} else {
			refusal = fmt.Sprint(objectOf(t, 429, c.do(t, "POST", path, bombs[limit], "Content-Type", "application/json", "Content-Encoding", "gzip")))
		}
		require.Contains(t, refusal, connect.CodeResourceExhausted.String(), path)
		require.Contains(t, refusal, errDecompressLimit.Error(), path)
	}
	for range 2 { // a decompressor is used again
		objectOf(t, 200, c.do(t, "POST", "List", gzipped(t, padded(maxRequestBytes)), "Content-Type", "application/json", "Content-Encoding", "gzip"))
	}
	c.post(t, 429, "/grpc.health.v1.Health/Check", padded(maxHealthRequest+1))
}

func gunzipped(t *testing.T, s string) string {
	z, err := gzip.NewReader(strings.NewReader(s))
	require.NoError(t, err)
	b, err := io.ReadAll(z)
	require.NoError(t, err)
	return string(b)
}

func (c rawCaller) testEndlessBody(t *testing.T) {
	body := bytes.NewReader(make([]byte, 2*maxBody))
	r := httptest.NewRequest("POST", "/grpc.health.v1.Health/Check", body)
	r.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	c.server.Config.Handler.ServeHTTP(w, r)
	require.Equal(t, 429, w.Code)
	require.NotZero(t, body.Len(), "it was read to its end")
}
