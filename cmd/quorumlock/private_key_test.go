package main

import (
	"bytes"
	"encoding/base64"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testca"
)

func TestPrivateKeyInATLSFlagIsNotShown(t *testing.T) {
	ca, err := testca.New("test")
	require.NoError(t, err)
	_, key, err := ca.Sign(testca.Hosts("localhost"))
	require.NoError(t, err)
	body := bytes.Split(key, []byte("-----"))[2]
	for _, text := range []string{string(key), string(body), base64.StdEncoding.EncodeToString(key)} {
		for flag, dc := range map[string]*dashboardClient{
			"-cacert": {caFiles: stringList{text}},
			"-cert":   {cert: text, key: os.DevNull},
			"-key":    {cert: os.DevNull, key: text},
		} {
			_, err := dc.tlsConfig()
			require.ErrorContains(t, err, flag+": must be the path of a PEM file")
			require.NotContains(t, err.Error(), text[40:60])
		}
	}
}

func TestPrivateKeyInABadCommandLineIsNotShown(t *testing.T) {
	ca, err := testca.New("test")
	require.NoError(t, err)
	_, pem, err := ca.Sign(testca.Hosts("localhost"))
	require.NoError(t, err)
	key := string(pem)
	lines := strings.Split(key, "\n")[1:3]
	for _, args := range [][]string{
		{"status", "-timeout", key},
		{"status", "-json=" + key},
		{"status", "-" + lines[1]},
		{"status", "-url", "/" + lines[1] + "%"},
		{"completion", lines[1]},
		{"status", "-cert", "-key", key},
		{"status", "-key", lines[0], lines[1]},
		{"-key", lines[0], lines[1], "status"},
		{"-key=" + key},
	} {
		var output bytes.Buffer
		require.NotZero(t, dispatch(t.Context(), args, &output, &output))
		require.Contains(t, output.String(), "not shown")
		require.NotContains(t, output.String(), lines[1])
	}
}
