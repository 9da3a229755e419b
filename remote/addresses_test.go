package remote

import (
	"crypto/tls"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

func TestAddressesAsTyped(t *testing.T) {
	for _, c := range []struct{ typed, want []string }{
		{[]string{"a:1", " b:2\r", "", `"HTTPS://C/Locks"`, " "}, []string{"http://a:1/", "http://b:2/", "https://c/Locks"}},
		{[]string{"a:1, b:2,\r\n"}, []string{"http://a:1/", "http://b:2/"}},
		{[]string{`"http://a:1/x","http://b:2/x",`}, []string{"http://a:1/x", "http://b:2/x"}},
		{[]string{"http://a:1,b:2/x"}, []string{"http://a:1/", "http://b:2/x"}},
		{[]string{"http://a:1/x,", "[::1]:2"}, []string{"http://a:1/x", "http://[::1]:2/"}},
		{[]string{"http://u:p@a,http://u:p@b"}, []string{"http://u:p@a/", "http://u:p@b/"}},
		{[]string{"http://u:p,w@a,", "http://a/x,y"}, []string{"http://u:p,w@a/", "http://a/x,y"}},
	} {
		urls, err := parseReplicas(c.typed, nil)
		require.NoError(t, err, "%q", c.typed)
		var got []string
		for _, u := range urls {
			got = append(got, u.String())
		}
		require.Equal(t, c.want, got)
	}
	urls, err := parseReplicas([]string{"a:1", "http://b"}, new(tls.Config))
	require.NoError(t, err)
	require.Equal(t, []string{"https", "http"}, []string{urls[0].Scheme, urls[1].Scheme})
}

func TestInvalidAddresses(t *testing.T) {
	for _, entry := range []string{"", " ,", "ftp://u:hidden@a", "http://u:hidden@", "u:hidden word@a", "http://u:hidden/x@a",
		"http://u:hidden,x@a,http://u:hidden,x@b", "a:port", "http://a:1/,http://u:hidden@b:1/", "http://a:1/x u:hidden@b:1"} {
		_, err := NewProxy([]string{entry}, nil)
		require.ErrorIs(t, err, quorumlock.ErrOptions, entry)
		require.NotContains(t, err.Error(), "hidden")
	}
}
