package main

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/quorumlock/quorumlock/dashboard"
)

// Nobody changes anything unless there is a token, and then only who shows it.
func TestOperatorToken(t *testing.T) {
	if o := pageOptions(""); o.Authorize != nil || o.ChangeMembers {
		t.Error("without a token nobody may change anything")
	}
	o := pageOptions("secret")
	for header, want := range map[string]bool{"": false, "Bearer ": false, "Bearer other": false, "secret": false, "Bearer secret": true} {
		r := httptest.NewRequest(http.MethodPost, "/replace-replica", nil)
		r.Header.Set("Authorization", header)
		if err := o.Authorize(r, dashboard.Action{Kind: dashboard.ReplaceReplica}); (err == nil) != want {
			t.Errorf("%q: %v", header, err)
		}
	}
}
