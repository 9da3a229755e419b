package typed

import (
	"fmt"
	"net/url"
	"strings"
)

// URL reads the address of an HTTP server, and gives it defaultScheme if it has none. The scheme and the host of the result
// are in lower case. An error shows the address without its credentials.
func URL(s, defaultScheme string) (*url.URL, error) {
	s = Value(s)
	full := s
	if !strings.Contains(s, "://") {
		full = defaultScheme + "://" + s
	}
	u, err := url.Parse(full) // its error repeats the password
	// "http:/host" and "http//host" have a mistyped scheme, and not a host named http.
	mistyped := err == nil && full != s && u.Port() == "" && isHTTP(strings.ToLower(u.Hostname()))
	if strings.Contains(s, "@") && (err != nil || hasCutPassword(full)) {
		return nil, fmt.Errorf("%q must be host:port, or a URL with http or https, with its credentials percent-encoded", withoutCredentials(s))
	}
	if err != nil || mistyped || u.Host == "" || strings.HasSuffix(u.Host, ":") && full != s || !isHTTP(u.Scheme) {
		return nil, fmt.Errorf("%q must be host:port, or a URL with http or https", withoutCredentials(s))
	}
	host, zone, zoned := strings.Cut(u.Host, "%") // the name of an interface keeps its case
	if u.Host = strings.ToLower(host); zoned {
		u.Host += "%" + zone
	}
	return u, nil
}

// hasCutPassword reports whether a slash in a password ends the authority of a URL early, as in "http://bob:2024/x@host". The
// user would be taken for the host, and the password shown as a path. A segment of a path may begin with @.
func hasCutPassword(full string) bool {
	_, rest, _ := strings.Cut(full, "://")
	end := strings.IndexAny(rest, "/?#")
	return end >= 0 && strings.Contains(rest[:end], ":") && strings.Contains(strings.ReplaceAll(rest[end:], "/@", "/"), "@")
}

func isHTTP(scheme string) bool { return scheme == "http" || scheme == "https" }

// withoutCredentials is url.URL.Redacted for text that is no valid URL.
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
