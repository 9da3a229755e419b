package remote

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

const charsetUTF8 = "; charset=utf-8"

// A route says how a method is called over HTTP.
type route struct {
	stream bool
	get    bool // it only reads, so GET will do
}

// routes has the methods that mount serves, by path.
var routes = func() map[string]route {
	all := map[string]route{
		"/" + grpchealth.HealthV1ServiceName + "/Check":                       {},
		"/" + grpchealth.HealthV1ServiceName + "/Watch":                       {stream: true},
		"/" + grpcreflect.ReflectV1ServiceName + "/ServerReflectionInfo":      {stream: true},
		"/" + grpcreflect.ReflectV1AlphaServiceName + "/ServerReflectionInfo": {stream: true},
	}
	methods := quorumlockv1.File_quorumlock_v1_lock_proto.Services().ByName("LockService").Methods()
	for i := range methods.Len() {
		m := methods.Get(i)
		reads := m.Options().(*descriptorpb.MethodOptions).GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
		all["/"+quorumlockv1connect.LockServiceName+"/"+string(m.Name())] = route{stream: m.IsStreamingServer(), get: reads && !m.IsStreamingServer()}
	}
	return all
}()

// isReflection reports whether a path is of the reflection service, the only one whose requests are streams.
func isReflection(path string) bool { return strings.HasSuffix(path, "/ServerReflectionInfo") }

// checkHTTP bounds a request and brings it into a form that connect knows. What connect would refuse with an empty
// response, it refuses with the same status and an explanation.
func checkHTTP(next http.Handler) http.Handler {
	return http.MaxBytesHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		route, known := routes[r.URL.Path]
		truncateSettings(r.Header, quotedHeaders)
		ok := true
		switch {
		case !known: // next answers 404
		case r.Method == http.MethodPost:
			ok = route.checkPost(w, r)
		case r.Method == http.MethodGet && route.get:
			w.Header().Set("Cache-Control", "no-store")
			ok = checkGet(w, r)
		case route.get:
			w.Header().Set("Allow", "GET, POST")
			ok = refuse(w, http.StatusMethodNotAllowed, "method %.16q: use GET, or %s", r.Method, route.usage())
		default:
			w.Header().Set("Allow", "POST")
			ok = refuse(w, http.StatusMethodNotAllowed, "method %.16q: %s", r.Method, route.usage())
		}
		if ok {
			next.ServeHTTP(w, r)
		}
	}), maxBody)
}

func (route route) usage() string {
	if route.stream {
		return `POST with "Content-Type: application/connect+json": this call is a stream, in which a zero byte and a 4-byte big-endian length precede each message`
	}
	return `POST a JSON object with "Content-Type: application/json"`
}

var (
	grpcTypes = []string{"application/grpc", "application/grpc+json", "application/grpc+proto",
		"application/grpc-web", "application/grpc-web+json", "application/grpc-web+proto"}
	unaryTypes  = append([]string{"application/json", "application/proto"}, grpcTypes...)
	streamTypes = append([]string{"application/connect+json", "application/connect+proto"}, grpcTypes...)
)

// checkPost reduces the parameters of the content type to the one that connect knows. The types of an HTML form stay
// refused, whatever the body: any web page can make a browser send those.
func (route route) checkPost(w http.ResponseWriter, r *http.Request) bool {
	accepted := unaryTypes
	if route.stream {
		accepted = streamTypes
		w.Header().Set("X-Accel-Buffering", "no") // or nginx holds events back until its buffer is full
	}
	sent := r.Header.Get("Content-Type")
	kind, parameters, _ := strings.Cut(strings.ToLower(sent), ";")
	if kind = strings.TrimSpace(kind); !slices.Contains(accepted, kind) {
		w.Header().Set("Accept-Post", strings.Join(accepted, ", "))
		return refuse(w, http.StatusUnsupportedMediaType, "Content-Type %.80q: %s", sent, route.usage())
	}
	// The response gets this type too. A body that is not UTF-8, and has no byte-order mark, fails to decode.
	if strings.HasSuffix(kind, "json") && strings.Contains(parameters, "charset") {
		kind += charsetUTF8
	}
	r.Header.Set("Content-Type", kind)
	return true
}

// checkGet turns a query of fields, such as ?name=a, into the GET of the Connect protocol. r must be a copy.
func checkGet(w http.ResponseWriter, r *http.Request) bool {
	query, err := url.ParseQuery(r.URL.RawQuery)
	switch {
	case r.ContentLength > 0:
		return refuse(w, http.StatusUnsupportedMediaType, "a GET has no body: put the fields into the query, or use POST")
	case query.Has("message") && slices.Contains([]string{"json", "json" + charsetUTF8, "proto"}, query.Get("encoding")):
		truncateSettings(query, quotedParameters)
		setQuery(r, query)
		return true
	case query.Has("message"):
		return refuse(w, http.StatusUnsupportedMediaType, "encoding %.16q: a query with a message needs encoding=json or encoding=proto", query.Get("encoding"))
	case err != nil:
		return refuse(w, http.StatusBadRequest, "%v: percent-encode the values", err)
	}
	fields := map[string]string{}
	for key, values := range query {
		if len(slices.Compact(values)) > 1 || !utf8.ValidString(values[0]) {
			return refuse(w, http.StatusBadRequest, "parameter %.64q: must have one value, in UTF-8", key)
		}
		fields[key] = values[0]
	}
	message, _ := json.Marshal(fields) // strings cannot fail
	setQuery(r, url.Values{"encoding": {"json"}, "message": {string(message)}})
	return true
}

func setQuery(r *http.Request, query url.Values) {
	u := *r.URL
	u.RawQuery = query.Encode()
	r.URL = &u
}

// refuse writes an error in the form of the Connect protocol, and returns false.
func refuse(w http.ResponseWriter, status int, format string, args ...any) bool {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]any{"code": connect.CodeInvalidArgument, "message": fmt.Sprintf(format, args...)})
	return false
}
