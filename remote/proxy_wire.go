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

// This file implements the parts of the gRPC, gRPC-Web and Connect wire formats that the proxy needs.

// An envelope is one framed message of a stream: a flags byte, a 4-byte big-endian length, and the message.
type envelope []byte

const (
	envelopeHeaderLen = 5 // flags and length

	flagCompressed = 0x01 // the message is compressed
	flagConnectEnd = 0x02 // Connect: the envelope ends the stream
	flagWebTrailer = 0x80 // gRPC-Web: the envelope carries the trailers
)

func newEnvelope(flags byte, message []byte) envelope {
	return append(binary.BigEndian.AppendUint32([]byte{flags}, uint32(len(message))), message...)
}

// readEnvelope reads one envelope. It returns io.EOF only if the stream ends between two envelopes.
func readEnvelope(r io.Reader) (envelope, error) {
	head := make([]byte, envelopeHeaderLen)
	if _, err := io.ReadFull(r, head); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n > maxResponseBytes {
		return nil, fmt.Errorf("message of %d bytes, more than %d", n, maxResponseBytes)
	}
	return readAndAppend(head, r, int(n))
}

// isEndOfStream reports whether the envelope carries the final status of its stream instead of a message.
func (e envelope) isEndOfStream() bool {
	return len(e) >= envelopeHeaderLen && e[0]&(flagConnectEnd|flagWebTrailer) != 0
}

// webUnavailable matches gRPC-Web trailers with status 14, UNAVAILABLE.
var webUnavailable = regexp.MustCompile(`(?im)^grpc-status: *14\r?$`)

// isUnavailable reports whether an end-of-stream envelope has the status UNAVAILABLE.
func (e envelope) isUnavailable() bool {
	status := []byte(e[envelopeHeaderLen:])
	if e[0]&flagCompressed != 0 {
		r, err := gzip.NewReader(bytes.NewReader(status)) // replicas support only gzip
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

// isUnavailableResponse reports whether a fully read response indicates that the replica cannot serve the call. rest is
// the part of the body after the messages already forwarded. 502 and 504 come from a gateway in front of the replica.
func isUnavailableResponse(resp *http.Response, rest envelope) bool {
	switch resp.StatusCode {
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	}
	contentType := resp.Header.Get("Content-Type")
	if rest.isEndOfStream() && (strings.HasPrefix(contentType, "application/grpc-web") || strings.HasPrefix(contentType, "application/connect+")) {
		return rest.isUnavailable()
	}
	return resp.Header.Get("Grpc-Status")+resp.Trailer.Get("Grpc-Status") == "14"
}

// unavailableEndOfStream returns the final envelope or the HTTP trailer, depending on the protocol, that ends a stream
// with UNAVAILABLE. The message must not need escaping.
func unavailableEndOfStream(contentType, message string) (last envelope, trailer http.Header) {
	switch {
	case strings.HasPrefix(contentType, "application/grpc-web"):
		return newEnvelope(flagWebTrailer, []byte("grpc-status: 14\r\ngrpc-message: "+message+"\r\n")), nil
	case strings.HasPrefix(contentType, "application/grpc"):
		return nil, http.Header{"Grpc-Status": {"14"}, "Grpc-Message": {message}}
	}
	return newEnvelope(flagConnectEnd, []byte(`{"error":{"code":"unavailable","message":"`+message+`"}}`)), nil
}

const connectTimeoutHeader, grpcTimeoutHeader = "Connect-Timeout-Ms", "Grpc-Timeout"

var grpcUnits = map[byte]time.Duration{'H': time.Hour, 'M': time.Minute, 'S': time.Second, 'm': time.Millisecond, 'u': time.Microsecond, 'n': time.Nanosecond}

// parseTimeout returns the caller's timeout from the request header. It returns false if the timeout is missing,
// invalid, or too long for setTimeout. The header is then forwarded unchanged.
func parseTimeout(h http.Header) (time.Duration, bool) {
	const maxTimeout = 24 * time.Hour // setTimeout writes milliseconds, and gRPC allows eight digits
	digits, unit := h.Get(connectTimeoutHeader), time.Millisecond
	if t := h.Get(grpcTimeoutHeader); t != "" {
		digits, unit = t[:len(t)-1], grpcUnits[t[len(t)-1]]
	}
	n, err := strconv.ParseUint(digits, 10, 32)
	if err != nil || unit == 0 || time.Duration(n) > maxTimeout/unit {
		return 0, false
	}
	return time.Duration(n) * unit, true
}

// setTimeout overwrites the header that parseTimeout read with the remaining time.
func setTimeout(h http.Header, remaining time.Duration) {
	ms := strconv.FormatInt(max(remaining.Milliseconds(), 1), 10)
	if h.Get(grpcTimeoutHeader) != "" {
		h.Set(grpcTimeoutHeader, ms+"m")
	} else {
		h.Set(connectTimeoutHeader, ms)
	}
}
