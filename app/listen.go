package app

import (
	"crypto/tls"
	"errors"
	"net/http"
	"reflect"
)

// listenAndServe serves TLS if the server is configured for it. http.Server.ListenAndServe ignores TLSConfig.
func listenAndServe(server *http.Server) error {
	switch c := server.TLSConfig; {
	case c == nil:
		return server.ListenAndServe()
	case len(c.Certificates) > 0 || c.GetCertificate != nil || c.GetConfigForClient != nil:
		return server.ListenAndServeTLS("", "")
	case tlsConfigIsHTTP2Default(server):
		warn("quorumlock: the server speaks plain text: its TLSConfig has only the defaults of http2.ConfigureServer")
		return server.ListenAndServe()
	}
	return errors.New("app: the server's TLSConfig has no certificate: set Certificates, GetCertificate or GetConfigForClient, " +
		"or leave TLSConfig nil to serve plain text")
}

// tlsConfigIsHTTP2Default reports whether TLSConfig holds only the defaults that http2.ConfigureServer installs on a
// server without a TLSConfig. That is typical of servers for unencrypted HTTP/2.
func tlsConfigIsHTTP2Default(server *http.Server) bool {
	c := server.TLSConfig.Clone()
	//nolint:staticcheck // SA1019: http2.ConfigureServer sets it
	c.NextProtos, c.PreferServerCipherSuites = nil, false
	return server.TLSNextProto["h2"] != nil && reflect.DeepEqual(c, new(tls.Config))
}
