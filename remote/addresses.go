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

// parseReplicas parses the entries of Options.Replicas into URLs. An address without a scheme gets https if conf is not
// nil, and http otherwise.
func parseReplicas(replicas []string, conf *tls.Config) (urls []*url.URL, err error) {
	scheme := "http"
	if conf != nil {
		scheme = "https"
	}
	for _, entry := range replicas {
		for _, address := range splitAddresses(entry) {
			u, err := typed.URL(address, scheme) // lenient, for input that a person has typed
			if err != nil {
				return nil, fmt.Errorf("%w: Replicas: %w", quorumlock.ErrOptions, err)
			}
			// Reject a list that splitAddresses left unsplit. The credentials of its later URLs would be sent, and
			// logged, as part of a path.
			if strings.Contains(u.Host, ",") || strings.Contains(u.Path, "@") && strings.ContainsAny(u.Path, ", \t\r\n") {
				return nil, fmt.Errorf("%w: Replicas: the entry with host %q lists several URLs, but credentials make it unsafe to split: give each URL an entry of its own", quorumlock.ErrOptions, u.Host)
			}
			u.Path = cmp.Or(u.Path, "/") // otherwise JoinPath would return a path without a leading slash
			urls = append(urls, u)
		}
	}
	if len(urls) == 0 {
		return nil, fmt.Errorf("%w: Replicas is empty", quorumlock.ErrOptions)
	}
	return urls, nil
}

// splitAddresses splits an entry of Options.Replicas at commas and white space. A comma in a password or in the path of
// a URL is not a separator.
func splitAddresses(entry string) []string {
	// typed.List splits at every separator, and typed.Value only trims white space and quotes.
	list, whole := typed.List(entry), strings.Trim(typed.Value(entry), ", \t\r\n")
	_, rest, _ := strings.Cut(whole, "://")
	host, _, _ := strings.Cut(rest, "/")
	isSingleURL := host != "" && !strings.Contains(rest, "://") && len(typed.List(host)) == 1
	splitsPassword := strings.Contains(whole, "@") && slices.ContainsFunc(list, func(s string) bool { return !strings.Contains(s, "@") })
	// If the first piece has a slash besides the two of "://", the path began before the first separator.
	if splitsPassword || isSingleURL && len(list) > 1 && strings.Count(list[0], "/") > 2 {
		return []string{whole}
	}
	return list
}

// redactURL formats a URL for errors and logs. It omits the user info and the query, since even a user name or a query
// may be a secret.
func redactURL(u *url.URL) string {
	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()
}

// dialAddress returns the host:port to dial for u, given one of the IP addresses of u's host. If u has no port, its
// scheme serves as the port's name.
func dialAddress(u *url.URL, ip string) string {
	return net.JoinHostPort(ip, cmp.Or(u.Port(), u.Scheme))
}

// setBasicAuth copies the credentials in the request's URL to its Authorization header. http.Client does this
// automatically, but http.Transport does not.
func setBasicAuth(r *http.Request) {
	if user := r.URL.User; user != nil {
		password, _ := user.Password()
		r.SetBasicAuth(user.Username(), password)
	}
}

// cloneTLS copies conf for use by a single http.Transport, which modifies NextProtos in place.
func cloneTLS(conf *tls.Config) *tls.Config {
	if conf = conf.Clone(); conf != nil {
		conf.NextProtos = slices.Clone(conf.NextProtos)
	}
	return conf
}
