package router

import (
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
)

// An endpoint is the address of an HTTP server.
type endpoint struct {
	scheme, host, port string
	// isURL says that the text had a scheme, as each address has that a router publishes.
	isURL bool
}

// parseEndpoint accepts HOST:PORT, with or without a scheme. A host that stands for all interfaces counts as none.
func parseEndpoint(text string) (e endpoint, ok bool) {
	isURL := strings.Contains(text, "://")
	if !isURL {
		text = "http://" + text
	}
	u, err := url.Parse(strings.TrimSuffix(text, "/"))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || *u != (url.URL{Scheme: u.Scheme, Host: u.Host}) {
		return endpoint{}, false
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); err != nil || port == 0 {
		return endpoint{}, false
	}
	e = endpoint{scheme: u.Scheme, host: u.Hostname(), port: u.Port(), isURL: isURL}
	if ip, err := netip.ParseAddr(e.host); err == nil && ip.IsUnspecified() {
		e.host = ""
	}
	return e, true
}

func (e endpoint) hostPort() string { return net.JoinHostPort(e.host, e.port) }

func (e endpoint) String() string { return (&url.URL{Scheme: e.scheme, Host: e.hostPort()}).String() }
