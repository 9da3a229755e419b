package health

import (
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/locktype"
)

// PlaintextWarning stands for as long as Options.AllowPlaintext is set beside credentials.
const PlaintextWarning = "Options.AllowPlaintext is set, so anyone who reaches the peer port can take any lock" + stepLabel +
	"Remove AllowPlaintext in another rolling update, once this update has reached every process"

// AddAuthStatus adds to s how peers are authenticated, and what needs attention in that.
func AddAuthStatus(s *locktype.Status, auth peer.Auth) {
	s.PeerAuthentication = auth.Mode()
	s.SecretCount = auth.SecretCount()
	if auth.AllowPlaintext {
		s.Warnings = append(s.Warnings, PlaintextWarning)
	}
	certificates := auth.Certificates
	if certificates == nil {
		return
	}
	s.CertificateStart, s.Certificate = certificates.Validity()
	if problem := certificates.ExpiryProblem(); problem != "" {
		s.Warnings = append(s.Warnings, Advise(problem, "Renew it, and replace the TLS files. With an expired certificate, no process can start or reconnect"))
	}
	if problem := certificates.ReloadProblem(); problem != "" {
		s.Warnings = append(s.Warnings, Message{
			Problem: "the TLS files cannot be used, so this process could not restart",
			Step:    "Correct the files. The previous ones stay in use",
			Details: problem,
		}.String())
	}
}

// DescribeMismatch says how the credentials of this process differ from those of the named one, and what to do.
func DescribeMismatch(m peer.Mismatch, other string) string {
	return Advise(m.Describe(other), AdviceFor(m))
}

// DescribeRefuser says that the named process is part of the cluster, and that a connection to it has failed with err.
func DescribeRefuser(other string, err error) string {
	problem := "cannot connect to " + other + ": " + printable.Escape(err.Error())
	if m := peer.MismatchOf(err); m != 0 {
		problem = m.Describe(other)
	}
	return Message{
		Problem: problem,
		Step: "Stop the update. If that process has missed an earlier update, restart it with the settings of the others. " +
			"Otherwise correct the settings here",
		Details: "that process is in contact with the cluster, and would lose its locks if the update went on",
	}.String()
}

// AdviceFor returns the step that ends a mismatch.
func AdviceFor(m peer.Mismatch) string {
	if m == peer.SecretsDiffer {
		return "Give all processes the same secret, or undo the update. " +
			"To change the secret, add the new one in one rolling update, and remove the old one in the next. " +
			"If a process has missed the first update, restart it with both secrets"
	}
	return TurnAuthAdvice
}
