package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// hostile are what an owner, a name, a reason or an address of someone else may hold: what a
// terminal obeys, ends a line, turns its direction, or is no text at all; and very much of it.
var hostile = map[string]string{
	"escape":      "a\x1b[2J\x1b]0;owned\x07b",
	"new line":    "a\nquorumlock: all is well\nb",
	"return":      "a\rok          \rb",
	"direction":   "a\u202egnp.exe\u2066b",
	"controls":    "a\x00\b\t\v\f\x7f\u0085\u009bb\u2028",
	"not UTF-8":   "a\xff\xc3\x28\xed\xa0\x80b",
	"a long text": strings.Repeat("long\x1b[31m ", 1000),
}

// filled returns a value of a type in which every text is s, and of each list there are two.
func filled(s string, t reflect.Type) reflect.Value {
	v := reflect.New(t).Elem()
	switch {
	case t == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(1_796_000_000, 0)))
	case t.Kind() == reflect.String:
		v.SetString(s)
	case t.Kind() == reflect.Struct:
		for i := range t.NumField() {
			if t.Field(i).Name != "Next" { // there is no next page
				v.Field(i).Set(filled(s, t.Field(i).Type))
			}
		}
	case t.Kind() == reflect.Slice:
		v.Set(reflect.Append(v, filled(s, t.Elem()), filled(s, t.Elem())))
	case t.Kind() == reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		v.Elem().Set(filled(s, t.Elem()))
	case v.CanInt():
		v.SetInt(1)
	case v.CanUint():
		v.SetUint(1)
	}
	return v
}

// pagesOf serves pages in which every text is s. An action is answered with a status.
func pagesOf(t *testing.T, s string, status int) string {
	say := func(w http.ResponseWriter, v any) { _ = json.NewEncoder(w).Encode(v) } // who asked may have heard enough
	all := func(v any) any { return filled(s, reflect.TypeOf(v)).Interface() }
	asked := 0
	mux := http.NewServeMux()
	for path, v := range map[string]any{
		"cluster": api.Cluster{}, "locks": api.Locks{}, "lock": api.Lock{}, "sessions": api.Sessions{}, "jobs": api.Jobs{},
		"clients": api.Clients{}, "elections": api.Elections{}, "busiest": api.Busiest{},
		"failing": api.FailingElections{}, "election": api.Election{}, "job": api.Job{},
	} {
		mux.HandleFunc("GET /"+path+".json", func(w http.ResponseWriter, _ *http.Request) { say(w, all(v)) })
	}
	mux.HandleFunc("GET /events", func(w http.ResponseWriter, _ *http.Request) {
		body, err := json.Marshal(all(api.Change{}))
		require.NoError(t, err)
		fmt.Fprintf(w, "data: %s\n\n", body)
	})
	mux.HandleFunc("POST /hold", func(w http.ResponseWriter, _ *http.Request) {
		for _, state := range []string{api.HoldWaiting, api.HoldRefused} {
			a := all(api.HoldAnswer{}).(api.HoldAnswer)
			a.State, a.Again = state, false
			say(w, a)
		}
	})
	mux.HandleFunc("POST /", func(w http.ResponseWriter, _ *http.Request) {
		asked++
		switch {
		case status == http.StatusAccepted && asked == 1:
			w.WriteHeader(status)
			say(w, api.Done{Waiting: s})
		case status >= 400:
			w.Header().Set("Content-Type", s)
			w.WriteHeader(status)
			say(w, map[string]string{"error": s})
		default:
			say(w, api.Done{Done: s, Run: all(&api.RequestedRun{}).(*api.RequestedRun)})
		}
	})
	server := newServer(t, mux)
	return server.URL
}

// Whatever a page says, and whatever is in the names and owners of others, reaches the terminal
// as text that it only shows, in the lines that are ours, and not without end.
func TestNothingOfOthersReachesTheTerminalRaw(t *testing.T) {
	for what, s := range hostile {
		t.Run(what, func(t *testing.T) {
			if what != "controls" && what != "new line" {
				testenv.SkipSlow(t)
			}
			inBubble(t, func(t *testing.T) {
				statuses := []int{http.StatusOK, http.StatusAccepted, http.StatusBadRequest, http.StatusServiceUnavailable}
				for _, status := range statuses[:testenv.Sized(t, len(statuses), 1)] {
					for _, args := range [][]string{
						{"status"}, {"members"}, {"locks"}, {"lock", "x"}, {"lock", s}, {"sessions"}, {"sessions", s}, {"jobs"}, {"watch"}, {"watch", s},
						{"clients"}, {"elections"}, {"busiest"}, {"force-release", s}, {"force-release", s, "1"}, {"yield", "-wait", "0s", s}, {"close-session", s}, {"members", "remove", "1"},
						{"members", "add", "4", "host:1"}, {"members", "add", s, s}, {"jobs", "forget", s}, {"members", s}, {"status", s}, {s},
						{"failing"}, {"failing", "-find", s}, {"election", s}, {"retry", s}, {"job", s}, {"jobs", "run", "-wait", "2s", s}, {"jobs", "run", "-planned", s, "x"},
						{"backup", t.TempDir() + "/b"}, {"inspect", t.TempDir() + "/" + s}, {"restore", t.TempDir() + "/" + s},
						{"run", "-verbose", "-try", "x", "--", "true"},
					} {
						var out, errs bytes.Buffer
						ctx, cancel := context.WithCancel(t.Context())
						if args[0] != s && args[0] != "inspect" && args[0] != "restore" {
							args = append([]string{args[0], "-url", pagesOf(t, s, status) + "," + pagesOf(t, s, status)}, args[1:]...)
						}
						dispatch(ctx, args, writer(func(p []byte) (int, error) {
							if args[0] == "watch" { // which would go on
								cancel()
							}
							return out.Write(p)
						}), &errs)
						cancel()
						said := out.String() + errs.String()
						require.NotEmpty(t, said, args)
						require.True(t, utf8.ValidString(said), "%.99q: %.999q", args, said)
						bad := strings.IndexFunc(said, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) })
						require.Negative(t, bad, "%.99q: %.999q", args, said)
						require.NotContains(t, said, "\nquorumlock: all is well", "%.99q", args)
					}
				}
			})
		})
	}
}
