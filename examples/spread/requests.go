package main

import (
	"fmt"
	"io"
	"net/http"
	"slices"
)

const (
	hotTenant = "oak"
	hotFactor = 5 // it gets so many times the events of another tenant
)

// send posts an event of a tenant to a worker, and returns the response.
func (d *director) send(worker uint64, tenant string) (string, error) {
	client := http.Client{Timeout: stepLimit}
	response, err := client.Post("http://"+d.servers[worker]+"/events/"+tenant, "text/plain", nil)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("an event of %s got %s: %s", tenant, response.Status, text)
	}
	return string(text), err
}

// sendRound posts events of all tenants to the first worker.
func (d *director) sendRound() error {
	for _, tenant := range slices.Concat(tenants, slices.Repeat([]string{hotTenant}, hotFactor-1)) {
		if _, err := d.send(1, tenant); err != nil {
			return err
		}
	}
	return nil
}

// showRequest posts an event of the hot tenant to a worker that does not run it.
func (d *director) showRequest(workers []uint64) error {
	others := slices.DeleteFunc(workers, func(id uint64) bool { return id == d.history.owner(hotTenant) })
	response, err := d.send(others[0], hotTenant)
	if err == nil {
		d.tell("POST /events/%s to worker %d: %s\n", hotTenant, others[0], response)
	}
	return err
}
