package remote

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// parse returns the URLs of replicas. conf decides on the scheme of those that have none.
func parse(replicas []string, conf *tls.Config) (urls []*url.URL, err error) {
	scheme := "http"
	if conf != nil {
		scheme = "https"
	}
	for _, entry := range replicas {
		for _, address := range addressesIn(entry) {
			u, err := typed.URL(address, scheme)
			if err != nil {
				return nil, fmt.Errorf("%w: Replicas: %w", quorumlock.ErrOptions, err)
			}
			// A list that was not split. Its later credentials would be sent, and logged, as a path.
			if strings.Contains(u.Host, ",") || strings.Contains(u.Path, "@") && strings.ContainsAny(u.Path, ", \t\r\n") {
				return nil, fmt.Errorf("%w: Replicas: the entry with %q is a list: give each URL with credentials an entry of its own", quorumlock.ErrOptions, u.Host)
			}
			u.Path = cmp.Or(u.Path, "/") // or a joined path would not begin with it
			urls = append(urls, u)
		}
	}
	if len(urls) == 0 {
		return nil, fmt.Errorf("%w: Replicas is empty", quorumlock.ErrOptions)
	}
	return urls, nil
}

// addressesIn splits an entry that is a list. A comma in a password or in the path of a URL separates nothing.
func addressesIn(entry string) []string {
	list, whole := typed.List(entry), strings.Trim(typed.Value(entry), ", \t\r\n")
	_, rest, _ := strings.Cut(whole, "://")
	host, _, _ := strings.Cut(rest, "/")
	inPath := host != "" && !strings.Contains(rest, "://") && len(typed.List(host)) == 1
	inPassword := strings.Contains(whole, "@") && slices.ContainsFunc(list, func(s string) bool { return !strings.Contains(s, "@") })
	if inPassword || inPath && len(list) > 1 && strings.Count(list[0], "/") > 2 {
		return []string{whole}
	}
	return list
}

// public returns a URL for errors and logs. A user name or a query may be a token too.
func public(u *url.URL) string {
	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()
}

// addressAt returns where to dial a URL, given one of the addresses of its host.
func addressAt(u *url.URL, ip string) string { return net.JoinHostPort(ip, cmp.Or(u.Port(), u.Scheme)) }

// setBasicAuth sends the credentials of a request's URL, which http.Client does and http.Transport does not.
func setBasicAuth(r *http.Request) {
	if user := r.URL.User; user != nil {
		password, _ := user.Password()
		r.SetBasicAuth(user.Username(), password)
	}
}

// cloneTLS returns a copy for one http.Transport, which edits NextProtos in place.
func cloneTLS(conf *tls.Config) *tls.Config {
	if conf = conf.Clone(); conf != nil {
		conf.NextProtos = slices.Clone(conf.NextProtos)
	}
	return conf
}
