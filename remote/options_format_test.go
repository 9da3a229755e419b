package remote_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/remote"
)

func TestPrintedOptionsHideTheCredentials(t *testing.T) {
	replicas := []string{"https://app:hunter2@a:7100", "app:hun/ter@2@b:7100", "c:7100"}
	o := remote.Options{Replicas: replicas, Identity: []byte("0123456789abcdef"), Owner: "billing"}
	printed := fmt.Sprintf("%+v", &o)
	require.Contains(t, printed, "Replicas:[https://***@a:7100 ***@b:7100 c:7100]")
	require.Contains(t, printed, "Identity:[] Owner:billing")
	require.Equal(t, "https://app:hunter2@a:7100", replicas[0])
}
