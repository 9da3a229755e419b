package app

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/secrets"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// maxSecretFileSize keeps a wrong path, such as that of a device, from being read without end.
const maxSecretFileSize = 64 << 10

// setSecrets sets Options.Secrets and Options.AllowPlaintext.
func (env environment) setSecrets(o *quorumlock.Options) (err error) {
	switch inVariable, inFile := env.isSet("SECRET"), env.isSet("SECRET_FILE"); {
	case inVariable && inFile:
		return errors.New("QUORUMLOCK_SECRET and QUORUMLOCK_SECRET_FILE are both set: remove one of the two")
	case inVariable:
		o.Secrets, err = parseSecrets("QUORUMLOCK_SECRET", env(prefix+"SECRET"))
	case inFile:
		o.Secrets, err = env.readSecretFile()
	}
	if err != nil {
		return err
	}
	value := env.value("ALLOW_PLAINTEXT")
	if value == "" {
		return nil
	}
	if o.AllowPlaintext, err = typed.Bool(value); err != nil {
		return fmt.Errorf("QUORUMLOCK_ALLOW_PLAINTEXT: %w", err)
	}
	return nil
}

// isSet reports whether a variable is set, even if it is empty. An empty secret usually comes from another variable that
// is missing, and must not turn authentication off. Only the process's environment can show that difference.
func (env environment) isSet(name string) bool {
	value, isSet := os.LookupEnv(prefix + name)
	return env(prefix+name) != "" || isSet && value == ""
}

func parseSecrets(source, text string) ([]string, error) {
	all, err := secrets.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s %w", source, err)
	}
	return all, nil
}

func (env environment) readSecretFile() ([]string, error) {
	if env.value("SECRET_FILE") == "" {
		return nil, errors.New("QUORUMLOCK_SECRET_FILE is empty: it must be the path of a file that contains the secret. " + secrets.Advice)
	}
	path, err := env.path("SECRET_FILE")
	if err != nil {
		return nil, err
	}
	text, err := readSmallFile(path)
	if err != nil { // a *fs.PathError, whose path may be the secret
		return nil, fmt.Errorf("QUORUMLOCK_SECRET_FILE must be the path of a readable file: %w. "+
			"If it is the secret itself, set QUORUMLOCK_SECRET instead", errors.Unwrap(err))
	}
	return parseSecrets(fmt.Sprintf("the file %q of QUORUMLOCK_SECRET_FILE", path), text)
}

func readSmallFile(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	content, err := io.ReadAll(io.LimitReader(f, maxSecretFileSize+1))
	if err == nil && len(content) > maxSecretFileSize {
		err = &fs.PathError{Op: "read", Path: path, Err: errors.New("the file is too large to be a secret")}
	}
	return string(content), err
}
