package replica

import (
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Each file but the log's, when missing, cut or older than the rest, gives a whole replica or a refusal that names it and a repair.
func TestEachFileDamaged(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, testEachFileDamaged)
}

func testEachFileDamaged(t *testing.T) {
	type refused struct{ missing, cut, older bool }
	files := map[string]refused{
		manifestName:     {missing: true, cut: true, older: true},
		bootHistoryName:  {cut: true},
		peerStoreName:    {missing: true, cut: true},
		logStampName:     {cut: true, older: true},
		hostIDFileName:   {},
		hostnameFileName: {},
		lockName:         {},
		".gbsnap":        {missing: true, cut: true},
		".metadata":      {},
	}
	h := newHistory(t)
	try := func(what, file string, damaged image, refuses bool) {
		what = file + " " + what
		damaged.put(t, h.dir)
		_, inspected := datadir.Inspect(h.dir)
		if !refuses {
			require.NoError(t, inspected, what)
			h.opensWhole(what)
			return
		}
		require.ErrorIs(t, inspected, errs.ErrDirectory, what)
		_, err := h.tryOpen(1)
		if path.Base(file) == logStampName && strings.HasSuffix(what, "older") {
			require.ErrorIs(t, err, errs.ErrWiped, what)
			file = dragonboatDirName
		} else {
			require.ErrorIs(t, err, errs.ErrDirectory, what)
		}
		require.ErrorContains(t, err, path.Base(file), what)
		require.Regexp(t, "[Rr]estore th|delete that", err.Error(), what)
	}
	for _, file := range h.latest.paths("") {
		if strings.HasSuffix(file, "/") || strings.Contains(file, raftlog.Directory) {
			continue
		}
		kind, content := path.Base(file), h.latest[file]
		if strings.HasPrefix(kind, "snapshot") {
			kind = path.Ext(kind)
		}
		want, known := files[kind]
		require.True(t, known, file)
		try("missing", file, h.latest.with(file, nil), want.missing)
		n := len(content)
		if path.Ext(file) == ".json" {
			n = len(strings.TrimSpace(content)) // it is whole without its line end
		}
		for _, length := range slices.Compact([]int{0, n / 2, n - 1}) {
			if length >= 0 && length < n {
				try("cut", file, h.latest.with(file, image{file: content[:length]}), want.cut)
			}
		}
		if older, was := h.older[file]; was && older != content {
			try("older", file, h.latest.with(file, h.older), want.older)
		}
	}
}
