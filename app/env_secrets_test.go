package app_test

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
)

const (
	oldSecret = "/m9yIHRlc3RzIG9ubHk6IHRo/SBmaXJzdCBzZWNyZXQ=" // like one in 64, it looks like an absolute path
	newSecret = "a secret that someone has made up"
)

func fromVariables(variables map[string]string) (quorumlock.Options, error) {
	variables["QUORUMLOCK_DISCOVER"] = "app-peers:7000"
	return app.FromEnv(func(name string) string { return variables[name] })
}

func secretFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

func TestSecretsFromTheEnvironment(t *testing.T) {
	for _, variables := range []map[string]string{
		{"QUORUMLOCK_SECRET": oldSecret + "," + newSecret + "\n"},
		{"QUORUMLOCK_SECRET_FILE": secretFile(t, "\uFEFF"+oldSecret+", "+newSecret+"\r\n")},
	} {
		o, err := fromVariables(variables)
		require.NoError(t, err)
		require.Equal(t, []string{oldSecret, newSecret}, o.Secrets)
		require.False(t, o.AllowPlaintext)

		variables["QUORUMLOCK_ALLOW_PLAINTEXT"] = "true"
		o, err = fromVariables(variables)
		require.NoError(t, err)
		require.True(t, o.AllowPlaintext)
	}
}

func TestBadSecretsInTheEnvironment(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "not", "mounted", "here", "secret")
	for _, c := range []struct{ name, value, want string }{
		{"QUORUMLOCK_SECRET", " \n", "QUORUMLOCK_SECRET is empty. Make a secret with `openssl rand -base64 32`"},
		{"QUORUMLOCK_SECRET", oldSecret[:31], "QUORUMLOCK_SECRET has 31 characters"},
		{"QUORUMLOCK_SECRET", "$(THE_SECRET_OF_THE_PODS_OF_THIS_APP)", "not expanded"},
		{"QUORUMLOCK_SECRET_FILE", secretFile(t, ""), "of QUORUMLOCK_SECRET_FILE is empty"},
		{"QUORUMLOCK_SECRET_FILE", secretFile(t, string(make([]byte, 1<<17))), "too large"},
		{"QUORUMLOCK_SECRET_FILE", missing, "QUORUMLOCK_SECRET_FILE must be the path of a readable file: " + syscall.ENOENT.Error()},
		{"QUORUMLOCK_SECRET_FILE", "$CREDENTIALS_DIRECTORY/quorumlock-secret", "variable that no shell expanded"},
		{"QUORUMLOCK_SECRET_FILE", "$" + oldSecret, "QUORUMLOCK_SECRET_FILE: it has a stray quote"},
		{"QUORUMLOCK_SECRET_FILE", "secret=" + oldSecret, "set QUORUMLOCK_SECRET instead"},
		{"QUORUMLOCK_SECRET_FILE", oldSecret, "set QUORUMLOCK_SECRET instead"},
		{"QUORUMLOCK_SECRET_FILE", newSecret, "set QUORUMLOCK_SECRET instead"},
		{"QUORUMLOCK_ALLOW_PLAINTEXT", "maybe", `QUORUMLOCK_ALLOW_PLAINTEXT: "maybe" must be`},
		{"QUORUMLOCK_ALLOW_PLAINTEXT", oldSecret, "not shown) must be 1, true"},
	} {
		_, err := fromVariables(map[string]string{c.name: c.value})
		require.ErrorIs(t, err, quorumlock.ErrOptions)
		require.ErrorContains(t, err, c.want)
		require.NotContains(t, err.Error(), oldSecret[:12])
		require.NotContains(t, err.Error(), newSecret[:12])
	}
	_, err := fromVariables(map[string]string{"QUORUMLOCK_SECRET": oldSecret, "QUORUMLOCK_SECRET_FILE": secretFile(t, oldSecret)})
	require.ErrorContains(t, err, "both set")
}

func TestAnEmptyVariableDoesNotTurnAuthenticationOff(t *testing.T) {
	t.Setenv("QUORUMLOCK_DISCOVER", "app-peers:7000")
	for _, name := range []string{"QUORUMLOCK_SECRET", "QUORUMLOCK_SECRET_FILE"} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, "")
			_, err := app.FromEnv(os.Getenv)
			require.ErrorContains(t, err, name+" is empty")
		})
	}
}

func TestASecretInTheWrongVariableIsNotShown(t *testing.T) {
	logged := captureLog(t)
	for name, others := range map[string]vars{
		"members": {},
		"peers":   {"MEMBERS": "", "PEERS": "app-1:7000,app-2:7000"},
		"name":    {"MEMBERS": "", "DISCOVER": "app-peers:7000"},
		"list":    {"MEMBERS": "", "DISCOVER": "app-1:7000,app-2:7000"},
	} {
		for _, variable := range []string{
			"ADDRESS", "ALLOW_PLAINTEXT", "DEV", "DISCOVER", "JOIN", "LISTEN", "MEMBERS", "PEERS", "SECRET_FILE", "STAYS_LISTED",
		} {
			for _, secret := range []string{oldSecret, strings.TrimSuffix(oldSecret, "=")} {
				env := maps.Clone(others)
				env[variable] = secret
				o, err := fromEnv(env)
				if err == nil {
					o.Groups = -1 // so that Open only lists the mistakes
					_, err = quorumlock.Open(o)
				}
				require.ErrorIs(t, err, quorumlock.ErrOptions)
				require.NotContains(t, err.Error()+logged.String(), secret[:12], "%s beside %s", variable, name)
			}
		}
	}
}
