package main

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"syscall"
)

// This file suggests a correction when -url leads to a server, but not to a dashboard. The tool only suggests: the
// application chooses the path, and credentials must go nowhere but where the operator sends them.

// usualPath is where the documentation and the examples mount the dashboard.
const usualPath = "/quorumlock/"

// pathHint returns advice for a URL at which something other than a dashboard has answered.
func pathHint(base *url.URL) string {
	if base.Path == usualPath {
		return ". Check the port, and the path at which the application mounts dashboard.New"
	}
	usual := *base
	usual.Path, usual.RawPath = usualPath, ""
	return ". The URL must include the dashboard's path, as in -url " + shellQuote(usual.Redacted())
}

// statusHint returns advice for an error response that did not come from a dashboard, or "".
func statusHint(base *url.URL, status int, body []byte) string {
	switch {
	case status == http.StatusBadRequest && base.Scheme == "http" && strings.Contains(string(body), "HTTPS"): // as net/http and nginx say
		secure := *base
		if secure.Scheme = "https"; secure.Path == "/" {
			secure.Path = usualPath
		}
		return ". The server expects TLS, as in -url " + shellQuote(secure.Redacted())
	case status == http.StatusNotFound, status == http.StatusMethodNotAllowed && base.Path == "/":
		return ": there is no dashboard at " + base.Redacted() + pathHint(base)
	}
	return ""
}

// hangUpHint returns advice for a server that closed the connection without an answer, as the Raft port does, or "".
func hangUpHint(base *url.URL, err error) string {
	if base.Path != "/" || !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) {
		return ""
	}
	return ". The URL must have the application's HTTP port, not the replicas' own, and the dashboard's path, as in -url http://HOST:8080" + usualPath
}
