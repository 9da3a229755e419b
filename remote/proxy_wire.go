package remote

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// This file has what the proxy must know of gRPC, gRPC-Web and Connect.

// An envelope is a message of a stream, behind a byte of flags and its length.
type envelope []byte

const (
	envelopeLen = 5 // without the message

	flagCompressed = 0x01
	flagConnectEnd = 0x02
	flagWebTrailer = 0x80
)

func newEnvelope(flags byte, message []byte) envelope {
	return append(binary.BigEndian.AppendUint32([]byte{flags}, uint32(len(message))), message...)
}

// readEnvelope returns io.EOF only if the stream ends between two envelopes.
func readEnvelope(r io.Reader) (envelope, error) {
	head := make([]byte, envelopeLen)
	if _, err := io.ReadFull(r, head); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n > maxAnswer {
		return nil, fmt.Errorf("message of %d bytes, more than %d", n, maxAnswer)
	}
	return appendFull(head, r, int(n))
}

// last reports whether the envelope has the status of its stream, in place of a message.
func (e envelope) last() bool {
	return len(e) >= envelopeLen && e[0]&(flagConnectEnd|flagWebTrailer) != 0
}

var webUnavailable = regexp.MustCompile(`(?im)^grpc-status: *14\r?$`)

// unavailable reports whether the last envelope of a stream has that status.
func (e envelope) unavailable() bool {
	status := []byte(e[envelopeLen:])
	if e[0]&flagCompressed != 0 {
		r, err := gzip.NewReader(bytes.NewReader(status)) // replicas know no other compression
		if err != nil {
			return false
		}
		status, _ = io.ReadAll(io.LimitReader(r, 64<<10))
	}
	if e[0]&flagWebTrailer != 0 {
		return webUnavailable.Match(status)
	}
	var end struct{ Error struct{ Code string } }
	return json.Unmarshal(status, &end) == nil && end.Error.Code == "unavailable"
}

// unavailable reports whether an answer that was read to its end says that its replica cannot serve. rest is what followed the
// messages that were passed on. 502 and 504 are from a gateway before the replica.
func unavailable(answer *http.Response, rest envelope) bool {
	switch answer.StatusCode {
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	}
	contentType := answer.Header.Get("Content-Type")
	if rest.last() && (strings.HasPrefix(contentType, "application/grpc-web") || strings.HasPrefix(contentType, "application/connect+")) {
		return rest.unavailable()
	}
	return answer.Header.Get("Grpc-Status")+answer.Trailer.Get("Grpc-Status") == "14"
}

// endUnavailable returns what ends a stream with UNAVAILABLE. The message must need no escaping.
func endUnavailable(contentType, message string) (last envelope, trailer http.Header) {
	switch {
	case strings.HasPrefix(contentType, "application/grpc-web"):
		return newEnvelope(flagWebTrailer, []byte("grpc-status: 14\r\ngrpc-message: "+message+"\r\n")), nil
	case strings.HasPrefix(contentType, "application/grpc"):
		return nil, http.Header{"Grpc-Status": {"14"}, "Grpc-Message": {message}}
	}
	return newEnvelope(flagConnectEnd, []byte(`{"error":{"code":"unavailable","message":"`+message+`"}}`)), nil
}

const connectTimeout, grpcTimeout = "Connect-Timeout-Ms", "Grpc-Timeout"

var grpcUnits = map[byte]time.Duration{'H': time.Hour, 'M': time.Minute, 'S': time.Second, 'm': time.Millisecond, 'u': time.Microsecond, 'n': time.Nanosecond}

// timeoutOf returns the caller's timeout. One that is invalid, or too long for setTimeout, is left to the replica.
func timeoutOf(h http.Header) (time.Duration, bool) {
	const longest = 24 * time.Hour // gRPC allows eight digits
	digits, unit := h.Get(connectTimeout), time.Millisecond
	if t := h.Get(grpcTimeout); t != "" {
		digits, unit = t[:len(t)-1], grpcUnits[t[len(t)-1]]
	}
	n, err := strconv.ParseUint(digits, 10, 32)
	if err != nil || unit == 0 || time.Duration(n) > longest/unit {
		return 0, false
	}
	return time.Duration(n) * unit, true
}

// setTimeout replaces the timeout that timeoutOf has read.
func setTimeout(h http.Header, left time.Duration) {
	ms := strconv.FormatInt(max(left.Milliseconds(), 1), 10)
	if h.Get(grpcTimeout) != "" {
		h.Set(grpcTimeout, ms+"m")
	} else {
		h.Set(connectTimeout, ms)
	}
}
