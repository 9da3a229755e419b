package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// listLocks runs locks -limit 0 over a network in memory. The host "frozen" never answers. The others have so many pages of
// 500 locks, and call before ahead of each.
func listLocks(t *testing.T, out io.Writer, pages int, before func(page int) error, args ...string) error {
	own, do := newTool(commands[findCommand("locks")], out, io.Discard)
	args, err := own.parseArgs(append(args, "-limit", "0"))
	require.NoError(t, err)
	require.NoError(t, own.dashboardAPI.init())
	own.dashboardAPI.client.Transport = roundTripper(func(r *http.Request) (*http.Response, error) {
		if r.URL.Host == "frozen" {
			<-r.Context().Done()
			return nil, r.Context().Err()
		}
		page, _ := strconv.Atoi(r.URL.Query().Get("after"))
		if err := before(page); err != nil {
			return nil, err
		}
		var answer api.Locks
		for i := range 500 {
			answer.Locks = append(answer.Locks, api.Lock{Name: fmt.Sprintf("invoice/%05d", 500*page+i)})
		}
		if page+1 < pages {
			answer.Next = strconv.Itoa(page + 1)
		}
		w := httptest.NewRecorder()
		err := json.NewEncoder(w).Encode(answer)
		return w.Result(), err
	})
	return do(context.Background(), args)
}

// A long list is printed as it comes. -timeout is for each page, and a frozen replica delays only the first.
func TestLongListStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pages, each = 8, 900 * time.Millisecond
		var out lines
		var printed int
		began := time.Now()
		require.NoError(t, listLocks(t, &out, pages, func(int) error {
			time.Sleep(each)
			printed = strings.Count(out.String(), "\n")
			return nil
		}, "-url", "frozen,alive", "-timeout", "2s"))
		require.Equal(t, hedgeDelay+pages*each, time.Since(began))
		require.Greater(t, printed, 2*flushThreshold, "before the last page came")
		rows := strings.Split(out.String(), "\n")
		require.Len(t, rows, 1+500*pages+1)
		for i, row := range rows[1 : len(rows)-1] {
			require.True(t, strings.HasPrefix(row, fmt.Sprintf("invoice/%05d ", i)), row)
			require.Equal(t, strings.Index(rows[0], "STATE"), strings.Index(row, "free"))
		}
	})
}

// JSON that is printed in parts is the same as if it were encoded at once. If the list breaks off, it is no JSON.
func TestLongListAsJSON(t *testing.T) {
	failsAt := func(bad int) func(int) error {
		return func(page int) error {
			if page == bad {
				return io.ErrUnexpectedEOF
			}
			return nil
		}
	}
	var out, whole bytes.Buffer
	require.NoError(t, listLocks(t, &out, 4, failsAt(-1), "-url", "alive", "-json"))
	var all []api.Lock
	require.NoError(t, json.Unmarshal(out.Bytes(), &all))
	require.Len(t, all, 2000)
	require.NoError(t, (&tool{out: &whole, json: true}).printResult(all, ""))
	require.Equal(t, whole.String(), out.String())

	out.Reset()
	require.ErrorContains(t, listLocks(t, &out, 4, failsAt(3), "-url", "alive", "-json"), "the list is incomplete after 1500 entries")
	require.False(t, json.Valid(out.Bytes()))

	out.Reset()
	require.ErrorIs(t, listLocks(t, &out, 4, failsAt(1), "-url", "alive", "-json"), io.ErrUnexpectedEOF)
	require.Empty(t, out.String())
}

func TestLockSaysThatItListsOnlySomeWaiters(t *testing.T) {
	t.Parallel()
	for count, note := range map[int]string{2: "", 3: "These are the first 2 of 3 waiters. The dashboard lists all.\n"} {
		url := serveJSON(t, map[string]any{"lock.json": api.Lock{Name: "a", WaiterCount: count, Waiters: make([]api.Waiter, 2)}})
		code, _, errs := tried(t, "lock", "-url", url, "a")
		require.Zero(t, code)
		require.Equal(t, note, errs)
	}
}
