package secrets

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

const (
	hexadecimal = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
	password    = "k#9$Qv{2]xT(e!7=Lm&<Zp@4:Wd?r%8*"

	lettersAndDigits = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
)

// Each of these texts is in a manifest for all to read.
func TestAReferenceIsNoSecret(t *testing.T) {
	for _, reference := range []string{
		"vault:secret/data/app/peers#secret",
		"<path:secret/data/app/peers#secret>",
		"ref+vault://secret/data/k8s/app#/peers",
		"op://production/app-peers/password",
		"op://7vs66j55o6md5btwcph272mva4/Xk2Fq9/password",
		"projects/my-project/secrets/app-peers/versions/latest",
		"projects/123456789012/secrets/peers/versions/3",
		"arn:aws:secretsmanager:eu-west-1:123456789012:secret:app-peers-a1B2c3",
		"{{resolve:secretsmanager:app-peers:SecretString:secret}}",
		"@Microsoft.KeyVault(SecretUri=https://app.vault.azure.net/secrets/peers/ec96f02080254f109c51a1f14cdb1931)",
		"peers@azurekeyvault?key=the-secret-of-the-pods",
		"secretref:the-secret-of-the-pods-of-this-app",
		"secrets/production/quorumlock-peers.txt",
		"secrets/production/quorumlock/peers",
		"k8s/overlays/prod2/files/peer-secret",
		"../k8s/overlays/production/peer-secret",
		"quorumlock-production-peer-secret.txt",
		`C:\ProgramData\MyApp\secrets\peers.txt`,
		`\\fileserver\secrets\production\peers`,
		"/home/zoë/geheimnisse/quorumlock/peers",
		"<put the secret of your cluster here>",
		"`cat /run/secrets/the-secret-of-the-pods`",
		"$(aws secretsmanager get-secret-value --secret-id app-a1B2c3)",
		"<%= ENV['THE_SECRET_OF_THE_PODS'] %>",
		"QUORUMLOCK_SECRET_OF_THE_PRODUCTION_PODS=",
		"myapp-$(K8S_NAMESPACE)-quorumlock-secret",
		"myapp-$K8S_NAMESPACE-quorumlock-secret",
		"{{ .Release.Name }}-quorumlock-k8s-secret",
		"secret-${var.projectID}-${var.environment}",
		"#{QuorumlockPeerSecretForProductionEU}",
		"/mnt/secrets-store/quorumlockDB-secret",
		"~/.config/myAppV2/quorumlock-secret.txt",
		"file:./config/myAppDB/quorumlock.secret",
		"CHANGE_ME # openssl rand -base64 32",
		"k8s-${ENV}-quorumlock-peer-secret-value",
		"MyApp-${AWS::StackName}-quorumlock-secret",
		"$(pwd)/k8s/quorumlock-peer-secret.txt",
		`%ProgramData%\MyApp\quorumlock-secret.txt`,
		"$HOME/.config/APIGateway/quorumlock-secret.txt",
		"/app/APIGateway/quorumlock-peer-secret.txt",
		// These are encrypted, and the ciphertext is public.
		"vault:v1:" + first, "ENC(" + first + ")", "{cipher}" + hexadecimal, "encrypted:" + first,
	} {
		for _, text := range []string{reference, first + "," + reference, reference + "\n" + first} {
			_, err := Parse(text)
			require.Error(t, err, text)
			require.NotContains(t, err.Error(), reference)
		}
	}
}

func TestANameBesideASecretIsRefused(t *testing.T) {
	forEveryValue := []string{
		"secret: %s\n", "key: %s", "key:\t%s", "secret:\n  %s\n", "secret: |\n  %s\n", "- %s\n", "secret = '%s'", "%s # production", "#%[1]s\n%[1]s",
		`{"secret":"%s"}`, `{"key":"%s"}`, "{\n  \"secret\": \"%s\"\n}\n",
		"QUORUMLOCK_SECRET=%s\n", "SECRET=%s", "export QUORUMLOCK_SECRET=\"%s\"\n", "peers.secret=%s",
		"The secret of the production cluster\n%s", "the-secret-of-the-production-cluster\n%s", "%s\n2027-01-05T07:49:38.123456789+00:00",
		"THE_SECRET_OF_THE_PRODUCTION_CLUSTER\t%s", "%s\nhttps://wiki.example.com/teams/payments/secrets", "%s\npayments.platform.team@example.com",
	}
	// Next to the punctuation of a password, these would not stand out.
	forEncodedValues := []string{"key=%s", `"%s`, "%s'", "%s;", `%s\n`, "%s\u200b", "`%s`", "<%s>", "b'%s'", "[%s"}

	refused := func(form, value string) {
		_, err := Parse(fmt.Sprintf(form, value))
		require.ErrorContains(t, err, "secret", "%q with %s", form, value)
		require.NotContains(t, err.Error(), value[:8])
	}
	for _, value := range []string{first, hexadecimal} {
		for _, form := range append(forEveryValue, forEncodedValues...) {
			refused(form, value)
		}
	}
	for _, form := range forEveryValue {
		refused(form, password)
	}
}

func TestOtherSecretsAreAccepted(t *testing.T) {
	for _, secret := range []string{
		hexadecimal, password,
		"550e8400-e29b-41d4-a716-446655440000",
		"correct-horse-battery-staple-and-more",
		"Correct.Horse.Battery.Staple.Again7",
		"nobody knows what's in this phrase!",
		strings.Repeat("s", MinLen),
		"secrets/production/quorumlock/peers/versions="[1:], // base64 of 32 bytes, however unlikely
	} {
		for text, want := range map[string][]string{secret: {secret}, secret + "," + first: {secret, first}} {
			all, err := Parse(text)
			require.NoError(t, err, text)
			require.Equal(t, want, all)
		}
	}
}

// With -v, this test prints the error rates of docs/design/network.md.
func TestGeneratedPasswordsAreAccepted(t *testing.T) {
	for _, generator := range []struct {
		name, alphabet string
		length         int
	}{
		{"Terraform", lettersAndDigits + "!@#$%&*()-_=+[]{}<>:?", 32},
		{"Terraform", lettersAndDigits + "!@#$%&*()-_=+[]{}<>:?", 64},
		{"Bitwarden", lettersAndDigits + "!@#$%^&*", 32},
		{"Django", "abcdefghijklmnopqrstuvwxyz0123456789!@#$%^&*(-_=+)", 50},
		{"ASCII without the comma", lettersAndDigits + "!\"#$%&'()*+-./:;<=>?@[\\]^_`{|}~", 32},
		{"base64 without padding", lettersAndDigits + "+/", 64},
	} {
		random := rand.New(rand.NewPCG(1, 2))
		count, refused := testenv.Sized(t, 20_000, 300), 0
		for range count {
			generated := make([]byte, generator.length)
			for i := range generated {
				generated[i] = generator.alphabet[random.IntN(len(generator.alphabet))]
			}
			if _, err := Parse(string(generated)); err != nil {
				refused++
			}
		}
		t.Logf("%s, %d characters: %d of %d are refused", generator.name, generator.length, refused, count)
		require.LessOrEqual(t, refused, count/100, generator.name)
	}
}
