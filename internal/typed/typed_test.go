package typed_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/typed"
)

func TestValue(t *testing.T) {
	for input, want := range map[string]string{
		"a b": "a b", " a\r\n": "a", "\uFEFFa": "a", `"a b"`: "a b", "' a '\r": "a", "“a”": "a", `"'a'"`: "a", `""`: "",
		`"`: `"`, `"a`: `"a`, `it's`: `it's`, `"a","b"`: `"a","b"`,
	} {
		require.Equal(t, want, typed.Value(input), "%q", input)
	}
}

func TestList(t *testing.T) {
	for _, input := range []string{"a,b", " a , b ,\r\n", "a b", "a\r\nb", `"a,b"`, `"a", "b"`, `,a,,"",b`} {
		require.Equal(t, []string{"a", "b"}, typed.List(input), "%q", input)
	}
	require.Empty(t, typed.List(" , "))
}

func TestBool(t *testing.T) {
	for input, want := range map[string]bool{"1": true, "Yes\r": true, `"on"`: true, "TRUE": true, "0": false, "no": false, "Off": false} {
		got, err := typed.Bool(input)
		require.NoError(t, err)
		require.Equal(t, want, got, "%q", input)
	}
	_, err := typed.Bool("maybe")
	require.ErrorContains(t, err, `"maybe" must be 1, true`)
}

func TestQuoteOmitsWhatCouldBeASecret(t *testing.T) {
	secret := strings.Repeat("s", typed.MinSecretLen)
	require.Equal(t, "(32 bytes, not shown)", typed.Quote(secret))
	require.Equal(t, `"`+secret[1:]+`"`, typed.Quote(secret[1:]))
}

func TestText(t *testing.T) {
	for _, input := range []string{"{é", "\uFEFF{é", "\xFF\xFE{\x00\xE9\x00", "\xFE\xFF\x00{\x00\xE9"} {
		require.Equal(t, "{é", string(typed.Text([]byte(input))), "%q", input)
	}
	require.Equal(t, "\uFFFD", string(typed.Text([]byte("\xFF\xFE{"))), "half a code unit")
	require.Equal(t, "\xE9", string(typed.Text([]byte("\xE9"))), "the caller must be able to refuse Latin-1")
}

func TestURL(t *testing.T) {
	for input, want := range map[string]string{
		"app-1:7100":                     "https://app-1:7100",
		"app-1":                          "https://app-1",
		"app-1:7100/@team":               "https://app-1:7100/@team",
		"http:7100":                      "https://http:7100",
		" \"HTTP://App-1:7100/Locks\"\r": "http://app-1:7100/Locks",
		"worker:Secret@10.0.0.1:7100":    "https://worker:Secret@10.0.0.1:7100",
		"[FE80::1%25En0]:7100":           "https://[fe80::1%25En0]:7100",
	} {
		u, err := typed.URL(input, "https")
		require.NoError(t, err)
		require.Equal(t, want, u.String())
	}
	for _, input := range []string{"", "/locks", "http://", "http:/app-1", "http//app-1", "grpc://app-1", "app-1:port", "a b",
		"http://worker:Secret@app-1:port", "worker:Secret@app-1:port", "ftp://worker:Secret@app-1",
		"http://worker:2024/Secret@app-1", "http://worker:/Secret@app-1", "worker:p@ss/Secret@app-1", "worker:1#Secret@app-1"} {
		_, err := typed.URL(input, "https")
		require.ErrorContains(t, err, "must be host:port, or a URL", "%q", input)
		require.NotContains(t, err.Error(), "Secret")
	}
}

func FuzzTyped(f *testing.F) {
	for _, seed := range []string{"\uFEFF\"a, 'b'\"\r\n", "HTTP://u:p@[::1]:1/x", "\xFF\xFE{\x00"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, input string) {
		require.LessOrEqual(t, len(typed.Text([]byte(input))), 2*len(input))
		for _, v := range typed.List(input) {
			require.NotEmpty(t, v)
			require.Contains(t, input, v)
		}
		if u, err := typed.URL(input, "http"); err == nil {
			require.Contains(t, []string{"http", "https"}, u.Scheme)
			require.NotEmpty(t, u.Host)
		}
	})
}
