package peer

import (
	"crypto/x509"
	"fmt"
)

// refuseUnknownDialer rejects the dialer and returns an error, unless its certificate may be that of a peer. The
// authority may also sign for other services, and any other answer, even a rejection, describes the cluster.
func (t *Transport) refuseUnknownDialer(first firstFrame) error {
	leaf := peerCertificate(first.conn)
	if leaf == nil {
		return nil
	}
	var h hello // a query names no sender
	if first.kind == kindHello {
		h, _, _ = decodeHello(first.payload) // checkHello reports the error to a peer
	}
	if t.mayBePeer(leaf, h.Replica) {
		return nil
	}
	self := &t.cfg.Self
	if self.Replica == 0 && h.Cluster == self.Cluster {
		t.reportMemberExpected(&h) // it may be this process's list that is wrong
	}
	rule := "not among its Peers or Members, and names no replica of its cluster"
	if t.cfg.Auth.Certificates.shared {
		rule = "not a name in its own certificate"
	}
	rejection := &Rejection{Code: CodeBadCertificate, By: self.Replica, Text: fmt.Sprintf("the certificate is for %s, which is %s", certNames(leaf), rule)}
	t.sendRejection(first.conn, &hello{}, rejection)
	if self.Replica != 0 && h.Replica != 0 {
		if err := t.verifyCertFor(leaf, h.Replica); err != nil {
			rejection.Text = err.Error() // only the log names the hosts that would be accepted
		}
	}
	return rejection
}

// mayBePeer reports whether leaf is valid for any replica of the cluster, or for a process that may join it. claimed is
// the dialer's replica ID, or 0. A hello must also pass verifyPeerCert.
func (t *Transport) mayBePeer(leaf *x509.Certificate, claimed uint64) bool {
	if t.cfg.Auth.Certificates.shared {
		return t.verifyCertFor(leaf, claimed) == nil
	}
	cluster := t.cfg.Self.Cluster
	return namesReplica(leaf, cluster) || verifyCertIdentity(leaf, cluster, 0 /* replica */, t.peerAddresses(claimed)) == nil
}

// peerAddresses returns the configured addresses, and those that authenticated peers have reported. The latter let a
// member detect a copy of this replica's directory, or compare the lists, even if this replica's list lacks it.
func (t *Transport) peerAddresses(claimed uint64) (addrs []string) {
	if t.cfg.Store == nil { // a process with an empty directory has only its list
		return t.cfg.HandleQuery(Query{}).Peers
	}
	ids := append([]uint64{claimed}, t.cfg.Self.Members...)
	for id, addr := range t.cfg.Store.Addresses() {
		ids, addrs = append(ids, id), append(addrs, addr)
	}
	for _, id := range ids {
		addrs = append(addrs, t.cfg.ConfiguredAddresses(id)...)
	}
	return addrs
}
