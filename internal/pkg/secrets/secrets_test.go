package secrets

import (
	"encoding/binary"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"
)

const (
	first  = "Zm9yIHRlc3RzIG9ubHk6IHRoZSBmaXJzdCBzZWNyZXQ="
	second = "Zm9yIHRlc3RzIG9ubHk6IGFub3RoZXIgc2VjcmV0ISE="
)

func asPowerShellSaves(text string) string {
	b := []byte{0xFF, 0xFE}
	for _, unit := range utf16.Encode([]rune(text)) {
		b = binary.LittleEndian.AppendUint16(b, unit)
	}
	return string(b)
}

func TestHowASecretIsSavedChangesNothing(t *testing.T) {
	for _, text := range []string{
		first, first + "\n", first + "\r\n", "\uFEFF" + first + "\r\n", " \t" + first + " \n\n", `"` + first + `"` + "\n", asPowerShellSaves(first + "\r\n"),
	} {
		all, err := Parse(text)
		require.NoError(t, err, "%q", text)
		require.Equal(t, []string{first}, all, "%q", text)
	}
}

func TestSeveralSecrets(t *testing.T) {
	for _, separator := range []string{",", ", ", " ", "\n", "\r\n\r\n", "\n,", ",\n", "\r\n\uFEFF"} {
		all, err := Parse(first + separator + second + "\n")
		require.NoError(t, err, "%q", separator)
		require.Equal(t, []string{first, second}, all, "%q", separator)
	}
}

func TestAListInBrackets(t *testing.T) {
	for _, text := range []string{`["` + first + `", "` + second + `"]`, "[" + first + " " + second + "]"} {
		all, err := Parse(text)
		require.NoError(t, err, text)
		require.Equal(t, []string{first, second}, all, text)
	}
}

func TestSpacesInsideASecretCount(t *testing.T) {
	phrase := "a phrase of exactly 32 character"
	all, err := Parse(phrase)
	require.NoError(t, err)
	require.Equal(t, []string{phrase}, all)
}

func TestRefusals(t *testing.T) {
	for text, want := range map[string]string{
		"":                            "is empty",
		"\uFEFF\r\n":                  "is empty",
		`""`:                          "is empty",
		first + ",":                   "has an empty secret",
		"," + first:                   "has an empty secret",
		first[:31] + "\n":             "has 31 characters: a secret needs at least 32",
		strings.Repeat("ä", 16):       "has 16 characters",
		first + "\n" + second[:24]:    "number 2 has 24 characters",
		strings.Repeat(first+"\n", 9): "has 9 secrets",
		"# This file is managed by a tool that all use":           "must contain only secrets",
		"; This file is managed by a tool that all use\n" + first: "must contain only secrets",
		strings.Repeat("#", 40) + "\n" + first:                    "must contain only secrets",
		filepath.Join(t.TempDir(), "not", "mounted", "secret"):    "looks like a path",
		"secret: " + first:                   "begins with a name",
		"vault:secret/data/app/peers#secret": "a reference that was not resolved",
		"[]":                                 "is empty",
		`"" ""`:                              "is empty",
		first + " # production, do not change it without asking the team": "has a comment",
		strings.Repeat("-", 40) + "\n" + first:                            "without any letter or digit",
		"./secrets/quorumlock/production/secret":                          "looks like a path",
		"~/.config/quorumlock/production/secret":                          "looks like a path",
		"file:///run/secrets/quorumlock/secret":                           "looks like a path",
		"/nonexistent/secrets/quorumlock/peer-secret":                     "looks like a path",
		"[" + first + "]\n[" + second + "]":                               "must contain only secrets",
		first + "\xff":                                                    "is not text",
		asPowerShellSaves(first) + "\n":                                   "is not text",
		first + "\x00":                                                    "is not text",
		"$(openssl rand -base64 32)":                                      "not expanded",
		first + ",$(NEW_SECRET)":                                          "not expanded",
		"${" + first[:40] + "}":                                           "not expanded",
		"{{ .Values." + first[:40] + " }}":                                "not expanded",
		"%THE_SECRET_OF_THE_PODS_OF_THIS_APP%":                            "not expanded",
		"$THE_SECRET_OF_THE_PODS_OF_THIS_APP":                             "not expanded",
		"app-${ENVIRONMENT}-${REGION}-peer-secret":                        "not expanded",
		"[[" + first + "]]":                                               "has a bracket",
	} {
		_, err := Parse(text)
		require.ErrorContains(t, err, want, "%q", text)
		require.ErrorContains(t, err, "openssl rand -base64 32")
		require.NotContains(t, err.Error(), first[:8])
	}
}

// No text may be accepted without a usable secret, since that would turn authentication off.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{"", `"" ""`, "[ , ]", first + "\n" + second} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if all, err := Parse(text); err == nil {
			require.NotEmpty(t, all)
			require.False(t, slices.ContainsFunc(all, isShort))
			for _, secret := range all { // app.FromEnv parses the text, and Open parses the result
				again, err := Parse(secret)
				require.NoError(t, err)
				require.Equal(t, []string{secret}, again)
			}
		}
	})
}
