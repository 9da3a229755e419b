package app_test

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/cryptotest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

// keyTexts returns private keys of each algorithm, in the forms that a variable may have.
func keyTexts(t *testing.T) []string {
	cryptotest.SetGlobalRandom(t, 1)
	_, edKey, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	ecKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	rsaKey, err := rsa.GenerateKey(rand.Reader, 1024)
	require.NoError(t, err)
	sec1, err := x509.MarshalECPrivateKey(ecKey)
	require.NoError(t, err)
	ders := [][]byte{sec1, x509.MarshalPKCS1PrivateKey(rsaKey)}
	for _, key := range []any{edKey, ecKey, rsaKey} {
		der, err := x509.MarshalPKCS8PrivateKey(key)
		require.NoError(t, err)
		ders = append(ders, der)
	}

	encode := base64.StdEncoding.EncodeToString
	seed := edKey.Seed()
	texts := []string{encode(seed), hex.EncodeToString(seed), fmt.Sprintf(`{"kty":"OKP","d":%q}`, base64.RawURLEncoding.EncodeToString(seed))}
	for _, der := range ders {
		file := string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
		body := strings.Split(file, "-----")[2]
		for _, lineBreak := range []string{"\n", "\r\n", `\n`, " ", ""} {
			texts = append(texts, strings.ReplaceAll(file, "\n", lineBreak), strings.ReplaceAll(body, "\n", lineBreak))
		}
		texts = append(texts, encode([]byte(file)), encode([]byte(body)), url.QueryEscape(file), hex.EncodeToString(der), string(der),
			`"`+encode(der), "/etc/tls/"+encode(der), "data:;base64,"+encode([]byte(file)))
	}
	return texts
}

// requireOmits fails if message contains a part of key.
func requireOmits(t *testing.T, message, key string) {
	t.Helper()
	const partLen = 20
	for i := range len(key) - partLen {
		if strings.Contains(message, key[i:i+partLen]) {
			t.Fatalf("the message contains the key: %s", message)
		}
	}
}

// openError returns the error of Open for unusable TLS files.
func openError(t *testing.T, files quorumlock.TLSFiles) error {
	t.Helper()
	_, err := quorumlock.Open(quorumlock.Options{Discover: quorumlock.DNS("localhost:7000"), TLS: &files})
	require.ErrorIs(t, err, quorumlock.ErrOptions)
	return err
}

func TestPrivateKeyInOptionsIsNotShown(t *testing.T) {
	for _, key := range keyTexts(t) {
		err := openError(t, quorumlock.TLSFiles{Cert: key, Key: key, CA: key})
		requireOmits(t, err.Error(), key)
		for _, field := range []string{"Cert", "Key", "CA"} {
			require.ErrorContains(t, err, "TLS."+field+": must be the path of a PEM file")
		}
		require.NotErrorAs(t, err, new(*fs.PathError), "a caller may unwrap the error and log it")
	}
}

func TestPrivateKeyInAVariableIsNotShown(t *testing.T) {
	logged := captureLog(t)
	for _, key := range keyTexts(t) {
		for _, name := range []string{"CERT", "KEY", "CA"} {
			env := vars{"TLS_CERT": "tls.crt", "TLS_KEY": "tls.key", "TLS_CA": "ca.crt"}
			env["TLS_"+name] = key
			o, err := fromEnv(env)
			if err == nil {
				err = openError(t, *o.TLS)
			}
			requireOmits(t, err.Error()+logged.String(), key)
			require.Regexp(t, `(?i)TLS.`+name+`: (must be the path of|it has a stray quote)`, err.Error())
		}
	}
}

// A reload logs the same errors as Open returns.
func TestPrivateKeyInTheWrongFileIsNotShown(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tls.key")
	for _, key := range keyTexts(t) {
		require.NoError(t, os.WriteFile(path, []byte(key), 0o600))
		requireOmits(t, openError(t, quorumlock.TLSFiles{Cert: path, Key: path, CA: path}).Error(), key)
	}
}

func TestMissingTLSFileIsNamedByItsOption(t *testing.T) {
	err := openError(t, quorumlock.TLSFiles{Key: "missing.key"})
	require.ErrorContains(t, err, "TLS.Key: must be the path of a PEM file, and not its content: "+syscall.ENOENT.Error())
	require.NotContains(t, err.Error(), "missing.key")
}
