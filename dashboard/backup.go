package dashboard

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// serveBackup streams a backup of the cluster. If the backup fails partway, the response is aborted, and
// whoever reads the backup rejects the truncated data.
func (h *handler) serveBackup(resp *responder, a Action) error {
	w := &deadlineWriter{w: resp.w, control: http.NewResponseController(resp.w)}
	err := h.writeBackup(resp, w)
	h.logAction(a, err)
	if err != nil {
		if w.started {
			panic(http.ErrAbortHandler) // lets the client detect the truncation
		}
		resp.w.Header().Del("Content-Disposition")
	}
	return err
}

func (h *handler) writeBackup(resp *responder, w io.Writer) error {
	ctx, cancel := context.WithTimeout(resp.r.Context(), pageLoadTimeout) // bounds only the wait in acquireScanPermit
	release, err := h.acquireScanPermit(ctx)                              // a backup counts toward the limit on concurrent scans of all locks
	cancel()
	if err != nil {
		return err
	}
	defer release()
	// The quorum check has a timeout, but the backup as a whole has none. Its duration depends on the state size, the
	// disk and the client.
	ctx, cancel = context.WithTimeout(resp.r.Context(), h.quorumTimeout)
	err = errors.Join(h.node.Admin().CheckQuorum(ctx)...)
	cancel()
	if err != nil {
		return err
	}
	resp.w.Header().Set("Content-Type", api.BackupType)
	resp.w.Header().Set("Content-Disposition", `attachment; filename="quorumlock.backup"`)
	return h.node.Admin().Backup(resp.r.Context(), w)
}

// A deadlineWriter extends the write deadline before each write, so that a slow client times out only if it stops
// reading.
type deadlineWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
	started bool // Write was called, so it is too late for an error response
}

func (d *deadlineWriter) Write(b []byte) (int, error) {
	d.started = true
	_ = d.control.SetWriteDeadline(time.Now().Add(writeTimeout)) // not every ResponseWriter supports deadlines
	return d.w.Write(b)
}
