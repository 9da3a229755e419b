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

// A route describes how an RPC method may be called over HTTP.
type route struct {
	stream   bool // the method is a streaming RPC
	allowGet bool // the method is read-only, so GET is allowed
}

// routes maps URL paths to the methods that handler.registerRPCServices serves.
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
		readOnly := m.Options().(*descriptorpb.MethodOptions).GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
		all["/"+quorumlockv1connect.LockServiceName+"/"+string(m.Name())] = route{stream: m.IsStreamingServer(), allowGet: readOnly && !m.IsStreamingServer()}
	}
	return all
}()

// isGRPCReflection reports whether path belongs to the reflection service, the only service with streaming requests.
func isGRPCReflection(path string) bool { return strings.HasSuffix(path, "/ServerReflectionInfo") }

// prepareRequests limits the size of a request and normalizes it for the connect library. Where connect would reject a
// request with an empty response, prepareRequests rejects it with the same status and an explanation.
func prepareRequests(next http.Handler) http.Handler {
	return http.MaxBytesHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		route, known := routes[r.URL.Path]
		truncateValues(r.Header, echoedHeaders) // connect would quote an overlong value in its error
		ok := true
		switch {
		case !known: // next responds with 404
		case r.Method == http.MethodPost:
			ok = route.preparePost(w, r)
		case r.Method == http.MethodGet && route.allowGet:
			w.Header().Set("Cache-Control", "no-store")
			ok = prepareGet(w, r)
		case route.allowGet:
			w.Header().Set("Allow", "GET, POST")
			ok = rejectRequest(w, http.StatusMethodNotAllowed, "method %.16q: use GET, or %s", r.Method, route.usage())
		default:
			w.Header().Set("Allow", "POST")
			ok = rejectRequest(w, http.StatusMethodNotAllowed, "method %.16q: %s", r.Method, route.usage())
		}
		if ok {
			next.ServeHTTP(w, r)
		}
	}), maxBody)
}

// usage returns advice on how to call the method, for error messages.
func (rt route) usage() string {
	if rt.stream {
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

// preparePost validates the content type of a POST and strips all its parameters but the charset, the only one that
// connect understands. It reports whether the request may proceed. The content types of HTML forms are rejected
// whatever the body, because any web page can make a browser send them.
func (rt route) preparePost(w http.ResponseWriter, r *http.Request) bool {
	accepted := unaryTypes
	if rt.stream {
		accepted = streamTypes
		w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx delays events until its buffer is full
	}
	sent := r.Header.Get("Content-Type")
	mediaType, parameters, _ := strings.Cut(strings.ToLower(sent), ";")
	if mediaType = strings.TrimSpace(mediaType); !slices.Contains(accepted, mediaType) {
		w.Header().Set("Accept-Post", strings.Join(accepted, ", "))
		return rejectRequest(w, http.StatusUnsupportedMediaType, "Content-Type %.80q: %s", sent, rt.usage())
	}
	// Replace any charset with UTF-8, which the response then declares too. The JSON codec ignores the declared
	// charset: it recognizes UTF-16 by its byte-order mark, and rejects any other body that is not UTF-8.
	if strings.HasSuffix(mediaType, "json") && strings.Contains(parameters, "charset") {
		mediaType += charsetUTF8
	}
	r.Header.Set("Content-Type", mediaType)
	return true
}

// prepareGet converts a query of plain fields, such as ?name=a, into a GET request of the Connect protocol, and reports
// whether the request may proceed. It replaces r.URL, so r must not be the server's original request. The
// http.MaxBytesHandler in prepareRequests passes a shallow copy.
func prepareGet(w http.ResponseWriter, r *http.Request) bool {
	query, err := url.ParseQuery(r.URL.RawQuery)
	switch {
	case r.ContentLength > 0:
		return rejectRequest(w, http.StatusUnsupportedMediaType, "a GET has no body: put the fields into the query, or use POST")
	case query.Has("message") && slices.Contains([]string{"json", "json" + charsetUTF8, "proto"}, query.Get("encoding")):
		truncateValues(query, echoedParameters)
		setQuery(r, query)
		return true
	case query.Has("message"):
		return rejectRequest(w, http.StatusUnsupportedMediaType, "encoding %.16q: a query with a message needs encoding=json or encoding=proto", query.Get("encoding"))
	case err != nil:
		return rejectRequest(w, http.StatusBadRequest, "%v: percent-encode the values", err)
	}
	fields := map[string]string{}
	for key, values := range query {
		if len(slices.Compact(values)) > 1 || !utf8.ValidString(values[0]) {
			return rejectRequest(w, http.StatusBadRequest, "parameter %.64q: must have one value, in UTF-8", key)
		}
		fields[key] = values[0]
	}
	message, _ := json.Marshal(fields) // cannot fail for strings
	setQuery(r, url.Values{"encoding": {"json"}, "message": {string(message)}})
	return true
}

func setQuery(r *http.Request, query url.Values) {
	u := *r.URL
	u.RawQuery = query.Encode()
	r.URL = &u
}

// rejectRequest writes an error response in the format of the Connect protocol. It always returns false.
func rejectRequest(w http.ResponseWriter, status int, format string, args ...any) bool {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]any{"code": connect.CodeInvalidArgument, "message": fmt.Sprintf(format, args...)})
	return false
}
