package main

import (
	"bytes"
	"encoding/base64"
	"os"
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
