package dashboard

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// This file keeps the record of who has done what, and why.

// maxAuditChars limits a user's name and a reason. It counts characters, as the fields of a form do.
const maxAuditChars = 256

func checkAudit(a quorumlock.Audit) error {
	switch {
	case strings.TrimSpace(a.By) == "" || strings.TrimSpace(a.Reason) == "":
		return badRequest("Your name (by) and a reason are required.")
	case max(utf8.RuneCountInString(a.By), utf8.RuneCountInString(a.Reason)) > maxAuditChars:
		return badRequest("Your name (by) and the reason may have at most %d characters each.", maxAuditChars)
	}
	return nil
}

// shortened returns the action with an audit that fits into a command of the cluster, whose limit counts bytes.
func (a Action) shortened() Action {
	a.By = printable.Shorten(a.By, quorumlock.MaxReasonLen)
	a.Reason = printable.Shorten(a.Reason, quorumlock.MaxReasonLen)
	return a
}

// logAction logs an action that Authorize has allowed. It is a warning, because the default logger drops lower levels.
func (h *handler) logAction(a Action, err error) {
	result := "done"
	if err != nil {
		result = err.Error()
	}
	const maxBytes = quorumlock.MaxNameLen + 64 // a name with its token; the request may have had any length
	log := door.Core(h.node).Logger()
	log.Warn("dashboard action", "kind", string(a.Kind), "target", printable.Shorten(a.target(), maxBytes),
		"user", printable.Shorten(a.By, maxBytes), "reason", a.Reason, "result", printable.Shorten(result, maxBytes))
}

// target says what the action applies to.
func (a Action) target() string {
	switch {
	case a.Token != 0:
		return fmt.Sprintf("%s with token %v", a.Name, a.Token)
	case !a.Planned.IsZero():
		return a.Name + " for " + a.Planned.Format(time.RFC3339Nano)
	case a.Name != "":
		return a.Name
	case !a.Session.IsZero():
		return "session " + a.Session.String()
	case a.Replica == 0:
		return "the cluster"
	}
	target := "replica " + formatUint(a.Replica)
	if a.Address != "" {
		target += " at " + a.Address
	}
	if a.Dead != 0 {
		target += " in place of replica " + formatUint(a.Dead)
	}
	if a.Groups != nil {
		target += fmt.Sprint(" for groups ", a.Groups)
	}
	return target
}
