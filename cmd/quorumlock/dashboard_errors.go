package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// urlAdvice ends the error for a server that is no dashboard.
const urlAdvice = ". The URL must include the dashboard's path, as in http://HOST:8080/quorumlock/"

// unknownRouteText is the error with which every release of the dashboard answers a route that it lacks.
const unknownRouteText = "Page not found."

// probeRoute is cheap, needs no quorum, and exists in every release.
const probeRoute = "busiest.json"

var (
	errEarlierRelease = errors.New("the dashboard runs an earlier release, which lacks this feature. Upgrade the application")
	errNoDashboard    = errors.New("not a quorumlock dashboard")
)

// A permanentError is an error that trying another dashboard would not fix, such as a 4xx response.
type permanentError struct{ error }

func (r permanentError) Unwrap() error { return r.error }

func isPermanent(err error) bool { return errors.As(err, new(permanentError)) }

// A responseError is a response whose status reports a failure.
type responseError struct {
	error
	status     int
	isWrongURL bool // a 404 is about the dashboard's path, and not about an item
}

// responseStatus returns the HTTP status that has caused err, or 0.
func responseStatus(err error) int {
	response, _ := errors.AsType[responseError](err)
	return response.status
}

// isMissingItem reports whether a dashboard has answered that it has no item with the requested name.
func isMissingItem(err error) bool {
	response, _ := errors.AsType[responseError](err)
	return response.status == http.StatusNotFound && !response.isWrongURL
}

func needsCredentials(status int) bool {
	return status == http.StatusUnauthorized || status == http.StatusForbidden
}

// isRefused reports whether a response denies access: to this caller, or under this host name.
func isRefused(err error) bool {
	status := responseStatus(err)
	return needsCredentials(status) || status == http.StatusMisdirectedRequest
}

// describeFailure returns the words that stand for a failed request in a table, or before its error.
func describeFailure(err error) string {
	switch status := responseStatus(err); {
	case isRefused(err):
		return "refused"
	case status == http.StatusNotFound:
		return "not found"
	case errors.Is(err, errNoDashboard):
		return "no dashboard"
	case status == 0, status >= http.StatusBadGateway: // a proxy speaks for a pod that is down
		return "no answer"
	}
	return "error"
}

// explainResponse returns the error for a response from base whose status reports a failure. path is its route.
func (dc *dashboardClient) explainResponse(ctx context.Context, base *url.URL, path string, target *url.URL, resp *http.Response) error {
	var body struct{ Error string }
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10)) // the status is worth reporting without it
	_ = json.Unmarshal(text, &body)                          // the body may come from a proxy, and need not be JSON
	reason, hint := resp.Status, ""
	if body.Error != "" {
		reason += ": " + body.Error
	}
	switch {
	case needsCredentials(resp.StatusCode) && len(dc.headers) == 0 && base.User == nil:
		hint = ". If the dashboard accepts a token, set " + headerVar + "='Authorization: Bearer TOKEN'"
	case resp.StatusCode != http.StatusNotFound:
	case body.Error == "" || path == probeRoute || dc.getFrom(ctx, base, probeRoute, nil /* query */, new(api.Busiest)) != nil:
		hint = urlAdvice
	case body.Error == unknownRouteText:
		// This is not permanent: during a rolling update, another pod may have the route.
		return fmt.Errorf("%s: %w", target.Redacted(), errEarlierRelease)
	}
	if hint != "" {
		reason = strings.TrimSuffix(reason, ".")
	}
	err := responseError{fmt.Errorf("%s: %s%s", target.Redacted(), truncate(reason), hint), resp.StatusCode, hint == urlAdvice}
	if resp.StatusCode < 500 {
		return permanentError{err}
	}
	return err
}
