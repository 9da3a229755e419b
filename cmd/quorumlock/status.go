package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// A seen is how one replica sees the cluster, or why it says nothing.
type seen struct {
	URL string `json:"url"`
	*api.Cluster
	Error string `json:"error,omitempty"`
	// Those of the other URLs that are known to lead to a different cluster.
	OtherClusters []string `json:"otherClusters,omitempty"`
}

func (t *tool) status() func(context.Context, []string) error {
	t.look()
	return func(ctx context.Context, args []string) error {
		if err := firstError(none(args), t.pages.open); err != nil {
			return err
		}
		all := make([]seen, len(t.pages.list))
		var asked sync.WaitGroup
		for i, u := range t.pages.list {
			asked.Go(func() { // those that are down keep nobody waiting for the others
				all[i] = seen{URL: u.Redacted(), Cluster: new(api.Cluster)}
				if err := t.pages.read(ctx, u, "cluster.json", nil, all[i].Cluster); err != nil {
					all[i].Cluster, all[i].Error = nil, err.Error()
					return
				}
				normalizeCluster(all[i].Cluster)
			})
		}
		asked.Wait()
		compareClusters(all)
		show := func() error { return t.showStatus(all) }
		if t.json {
			show = func() error { return t.encode(all) }
		}
		return firstError(show(), func() error { return cmp.Or(oneCluster(all), health(all)) })
	}
}

// health is nil if all replicas say that all is well. Otherwise it tells by its code whether
// any of them can still lock.
func health(all []seen) error {
	works, well := false, true
	for _, s := range all {
		works = works || s.Cluster != nil && canLock(s.Cluster)
		well = well && s.Cluster != nil && s.Health == "ok"
	}
	switch {
	case well:
		return nil
	case works:
		return &exit{exitDegraded, nil}
	}
	return &exit{exitFailed, nil}
}

// canLock reports whether an answer comes from a process that is ready and has reached a quorum.
func canLock(c *api.Cluster) bool {
	return c.Health == "ok" || c.Health == "degraded" || c.Health == "critical"
}

// lacksID reports whether an answer comes from an empty directory that has no id yet. Detail says why.
func lacksID(c *api.Cluster) bool { return c.Replica == 0 && len(c.Members) == 0 && c.Detail != "" }

func (t *tool) showStatus(all []seen) error {
	var rows, groups []string
	for _, s := range all {
		if s.Cluster == nil {
			rows = append(rows, row(s.URL, "", "no answer"))
			continue
		}
		if lacksID(s.Cluster) {
			rows = append(rows, row(s.URL, "no id", s.Health))
			continue
		}
		rows = append(rows, row(append([]any{s.URL, s.Replica, s.Health}, only(s.Groups)...)...))
		for i, g := range s.Groups {
			if len(s.Groups) > 1 {
				groups = append(groups, row(s.URL, i, majority(g), g.Leader, g.Term, g.Applied, g.Locks, g.Token))
			}
		}
	}
	err := t.table("URL\tREPLICA\tHEALTH\tLEADER\tTERM\tAPPLIED\tLOCKS\tTOKEN", rows...)
	if err == nil {
		err = firstError(t.warn("different clusters: ", differences(all)), func() error { return t.remarks(all) })
	}
	if err == nil && len(groups) > 0 {
		err = t.table("\nURL\tGROUP\tQUORUM\tLEADER\tTERM\tAPPLIED\tLOCKS\tTOKEN", groups...)
	}
	return firstError(err, func() error { return t.slots(all) })
}

// only are the cells of the only group; each of several has a row of its own.
func only(groups []api.Group) []any {
	if len(groups) != 1 {
		return []any{"below", "below", "below", "below", "below"}
	}
	g := groups[0]
	return []any{g.Leader, g.Term, g.Applied, g.Locks, g.Token}
}

// majority is what a page of the cluster says too.
func majority(g api.Group) string {
	if g.Majority {
		return "available"
	}
	return "lost"
}

// remarks says what is not well, and what does not hurt yet. What several replicas say is
// said once.
func (t *tool) remarks(all []seen) error {
	var order []string
	text, by := make(map[string]string), make(map[string]string)
	note := func(key, said string, replica uint64) {
		if by[key] == "" {
			order, text[key] = append(order, key), said
		}
		by[key] += fmt.Sprintf(" %d", replica)
	}
	for _, s := range all {
		if s.Cluster == nil {
			if err := t.warn("no answer: ", []string{s.Error}); err != nil {
				return err
			}
			continue
		}
		if lacksID(s.Cluster) {
			if err := t.warn(s.URL+": ", append([]string{s.Detail}, s.Warnings...)); err != nil {
				return err
			}
			continue
		}
		key := s.Detail
		if s.Health == "degraded" || s.Health == "critical" {
			key = s.Health // all say the same of it, at different times
		}
		if s.Detail != "" {
			note(key, s.Detail, s.Replica)
		}
		for _, w := range s.Warnings {
			note(w, w, s.Replica)
		}
	}
	for _, key := range order {
		who := "replica"
		if strings.Count(by[key], " ") > 1 {
			who = "replicas"
		}
		if err := t.warn(who+by[key]+": ", []string{text[key]}); err != nil {
			return err
		}
	}
	return nil
}

// warn shows what one should know.
func (t *tool) warn(who string, warnings []string) error {
	for _, w := range warnings {
		if _, err := fmt.Fprintln(t.out, "warning:", who+api.Printable(w)); err != nil {
			return err
		}
	}
	return nil
}

// slots shows those of the fast tier as the first replica has them that knows: they are the same for all.
func (t *tool) slots(all []seen) error {
	for _, s := range all {
		if s.Cluster == nil || len(s.Slots) == 0 {
			continue
		}
		var rows []string
		for _, x := range s.Slots {
			counts := []any{x.Names, x.Holds, x.Waits}
			if x.Error != "" {
				counts = []any{"unknown", "unknown", "unknown"}
			}
			rows = append(rows, row(append([]any{x.Slot, x.Owner, ago(x.Since)}, counts...)...))
		}
		return t.table("\nFAST-TIER SLOT\tOWNER\tOWNED FOR\tLOCKS\tHOLDS\tWAITS", rows...)
	}
	return nil
}
