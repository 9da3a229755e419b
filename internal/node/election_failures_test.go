package node

import (
	"errors"
	"net/url"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestFailingElectionsShareOneWarning(t *testing.T) {
	n := &Node{failures: new(electionFailures)}
	require.Empty(t, n.failures.list())

	removeA := n.ReportElectionFailure("a", "its function has failed", errors.New("first"))
	removeB := n.ReportElectionFailure("b\n", "its health check fails", errors.New("second,\npassword=hunter2"))
	require.Equal(t, []string{`2 elections are failing in this process. The last was "b\n": its health check fails: second, password=***`}, n.failures.list())

	removeB()
	removeB()
	require.Equal(t, []string{`election "a" is failing in this process: its function has failed: first`}, n.failures.list())
	removeA()
	require.Empty(t, n.failures.list())
}

func TestErrorTextMasksCredentials(t *testing.T) {
	for text, want := range map[string]string{
		"dial postgres://app:hunter2@db:5432/x: refused":  "dial postgres://***@db:5432/x: refused",
		"redis://:hunter2@cache":                          "redis://***@cache",
		"https://hunter2@git.example/repo":                "https://***@git.example/repo",
		"amqp://app:hun@te/r2@mq/":                        "amqp://***@mq/",
		`parse "pg://app:hun ter2@db": invalid userinfo`:  `parse "pg://***@db": invalid userinfo`,
		"open app:hunter2@tcp(db:3306)/x":                 "open app:***@tcp(db:3306)/x",
		"host=db password=hunter2 user=app":               "host=db password=*** user=app",
		`host=db password = 'hun \' ter2' user=app`:       "host=db password = *** user=app",
		"Server=db;Pwd={hun ter2};":                       "Server=db;Pwd=***;",
		"PGPASSWORD=hunter2 DB_PASS=hunter2":              "PGPASSWORD=*** DB_PASS=***",
		"GET /x?access_token=hunter2&page=2&key=hunter2":  "GET /x?access_token=***&page=2&key=***",
		"/x?X-Amz-Signature=hunter2&sig=hunter2":          "/x?X-Amz-Signature=***&sig=***",
		`{"apiKey": "hun\"ter2", "user": "app"}`:          `{"apiKey": ***, "user": "app"}`,
		`body "{\"client_secret\":\"hun ter2\"}"`:         `body "{\"client_secret\":***}"`,
		"config {User:app Password:hunter2 Port:1}":       "config {User:app Password:*** Port:1}",
		"password:\n\thunter2":                            "password: ***",
		"run tool --db-password hunter2 --fast":           "run tool --db-password *** --fast",
		"map[Authorization:[Basic aHVudGVyMg==] A:[b]]":   "map[Authorization:[***] A:[b]]",
		"sent Bearer hunter2hunter2hunter2 in vain":       "sent Bearer *** in vain",
		"expired: eyJhbGciOiJub25lIn0.eyJzdWIiOjF9.c2ln":  "expired: ***",
		"bad -----BEGIN EC PRIVATE KEY-----\nhunter2\n--": "bad -----BEGIN EC PRIVATE KEY-----***",
	} {
		require.Equal(t, want, PublicErrorText(errors.New(text)))
	}

	//nolint:staticcheck // SA1007: the error is what is tested
	_, err := url.Parse("postgres://app:hunter2/x@db")
	require.NotContains(t, PublicErrorText(err), "hunter2")
}

func TestErrorTextKeepsWhatIsNoCredential(t *testing.T) {
	for _, text := range []string{
		"dial tcp 10.0.0.1:5432: connect: connection refused",
		`Get "https://api.example:8443/v1/users?page=2": EOF`,
		`password authentication failed for user "app"`,
		"no mailbox for ann@example.com",
		"duplicate key: tenant-7",
		"basic validation has failed",
	} {
		require.Equal(t, text, PublicErrorText(errors.New(text)))
	}
}

func TestErrorTextIsOneShortLine(t *testing.T) {
	require.Equal(t, "a [2J b c d\uFFFD", PublicErrorText(errors.New("a\x1b[2J\r\n\tb\u2028c\u202ed\xff\n")))

	long := PublicErrorText(errors.New("x" + strings.Repeat("é", 1<<20)))
	require.True(t, utf8.ValidString(long))
	require.Equal(t, "x"+strings.Repeat("é", maxErrorText/2-1)+"...", long)

	// The limit falls inside the password, ahead of the "@" that identifies it.
	straddling := strings.Repeat("x", maxErrorText-20) + " pg://app:" + strings.Repeat("hunter2", 10) + "@db"
	require.NotContains(t, PublicErrorText(errors.New(straddling)), "hunter2")
}

type panickingError struct{}

func (e panickingError) Error() string { panic(e) }

func TestErrorTextSurvivesAPanic(t *testing.T) {
	require.Equal(t, "the Error method of node.panickingError has panicked", PublicErrorText(panickingError{}))
	require.Equal(t, "the Error method of *url.Error has panicked", PublicErrorText((*url.Error)(nil)))
	require.Equal(t, "no error was given", PublicErrorText(nil))
}
