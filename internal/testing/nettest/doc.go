// Package nettest runs real replicas over internal/testing/simnet, in simulated time. It has only tests, one for each way in
// which name servers, proxies, long paths and reused addresses can get between replicas.
package nettest
