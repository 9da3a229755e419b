package typed

import (
	"fmt"
	"net/url"
	"strings"
)

// This file cleans up URLs. The package is named for input that a person has typed, not for Go types.

// URL parses the address of an HTTP server as a person may have typed it, adding defaultScheme if it has no scheme. The
// scheme and host of the result are in lower case. Errors quote the address with its credentials redacted.
func URL(s, defaultScheme string) (*url.URL, error) {
	s = Value(s) // trims white space and quotes
	full := s
	if !strings.Contains(s, "://") {
		full = defaultScheme + "://" + s
	}
	u, err := url.Parse(full) // never return this error: it contains the password
	// "http:/host" and "http//host" have a mistyped scheme, not a host named http.
	mistyped := err == nil && full != s && u.Port() == "" && isHTTP(strings.ToLower(u.Hostname()))
	if strings.Contains(s, "@") && (err != nil || hasTruncatedPassword(full)) {
		return nil, fmt.Errorf("%s must be host:port, or a URL with http or https, with its credentials percent-encoded", Quote(withoutCredentials(s)))
	}
	if err != nil || mistyped || u.Host == "" || strings.HasSuffix(u.Host, ":") && full != s || !isHTTP(u.Scheme) {
		return nil, fmt.Errorf("%s must be host:port, or a URL with http or https", Quote(withoutCredentials(s)))
	}
	host, zone, zoned := strings.Cut(u.Host, "%") // an IPv6 zone (interface name) keeps its case
	if u.Host = strings.ToLower(host); zoned {
		u.Host += "%" + zone
	}
	return u, nil
}

// hasTruncatedPassword reports whether a slash in a password ends the URL's authority early, as in
// "http://bob:2024/x@host". The user name would be parsed as the host, and the password exposed as a path. A path
// segment that begins with @ is allowed.
func hasTruncatedPassword(full string) bool {
	_, rest, _ := strings.Cut(full, "://")
	end := strings.IndexAny(rest, "/?#")
	return end >= 0 && strings.Contains(rest[:end], ":") && strings.Contains(strings.ReplaceAll(rest[end:], "/@", "/"), "@")
}

func isHTTP(scheme string) bool { return scheme == "http" || scheme == "https" }

// withoutCredentials is like url.URL.Redacted for text that is not a valid URL.
func withoutCredentials(s string) string {
	at := strings.LastIndex(s, "@")
	if at < 0 {
		return s
	}
	if scheme, _, found := strings.Cut(s[:at], "://"); found && !strings.Contains(scheme, ":") {
		return scheme + "://xxxxx" + s[at:]
	}
	return "xxxxx" + s[at:]
}
