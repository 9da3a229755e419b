package main

// The API since d59d7776. Earlier releases are built without this file.

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// Dashboard returns what the dashboard of this process responds.
func (d *Driver) Dashboard(r protocol.DashboardRequest, body *[]byte) error {
	request := httptest.NewRequest(http.MethodGet, "http://localhost/"+r.Route, nil)
	if r.JSON != "" {
		request = httptest.NewRequest(http.MethodPost, "http://localhost/"+r.Route, strings.NewReader(r.JSON))
		request.Header.Set("Content-Type", "application/json")
	}
	response := httptest.NewRecorder()
	options := dashboard.Options{Authorize: func(*http.Request, dashboard.Action) error { return nil }}
	dashboard.New(d.node, options).ServeHTTP(response, request)
	if response.Code >= http.StatusBadRequest {
		return fmt.Errorf("status %d: %s", response.Code, response.Body)
	}
	*body = response.Body.Bytes()
	return nil
}
