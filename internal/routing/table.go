// Package routing connects the terms of a process with its routers. Package election opens and closes a Gate for each term,
// and package router lets requests in through it.
package routing

import "sync"

// A Table has the elections that one process runs, and the routes to them. The zero value is empty.
type Table struct {
	mu     sync.RWMutex
	gates  map[string]*Gate   // by the name of the election
	lists  map[string]*Lister // by the prefix of the spread
	routes []Route
}

// A Route says that a router serves an election, or all keys of the spread with a prefix.
type Route struct {
	Name     string
	IsPrefix bool
	// Address returns where the other processes reach that router, or "" while that is unknown.
	Address func() string
}

// Serves reports whether the route leads to a gate. Another election whose name begins with the prefix is no key.
func (r *Route) Serves(g *Gate) bool {
	if r.IsPrefix {
		return g.prefix == r.Name
	}
	return g.name == r.Name
}

// AddRoute adds a route. The terms that have begun before it publish its address too.
func (t *Table) AddRoute(route Route) {
	t.mu.Lock()
	t.routes = append(t.routes, route)
	var gates []*Gate
	for _, g := range t.gates {
		if route.Serves(g) {
			gates = append(gates, g)
		}
	}
	t.mu.Unlock()
	for _, g := range gates {
		g.publishAddress()
	}
}

// addressOf implements Gate.Address.
func (t *Table) addressOf(g *Gate) (address string, isRouted bool) {
	t.mu.RLock()
	routes := t.routes
	t.mu.RUnlock()
	for i := range routes {
		if routes[i].Serves(g) {
			return routes[i].Address(), true
		}
	}
	return "", false
}

// Gate returns the gate of an election, or nil if this process does not campaign for it.
func (t *Table) Gate(name string) *Gate {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.gates[name]
}

// setGate lets a gate stand for its election. If a process campaigns twice for one name, only the gate of the latest term
// may replace the other.
func (t *Table) setGate(g *Gate, mayReplace bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.gates == nil {
		t.gates = make(map[string]*Gate)
	}
	if mayReplace || t.gates[g.name] == nil {
		t.gates[g.name] = g
	}
}

func (t *Table) removeGate(g *Gate) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.gates[g.name] == g {
		delete(t.gates, g.name)
	}
}

// A Listing is what a process knows of a key from its own list.
type Listing int

// The listings of a key.
const (
	NoSpread Listing = iota // this process does not run the key's spread
	NoList                  // it has not read its list yet
	Listed
	Unlisted
)

// A Lister looks a key up in the current list of a spread.
type Lister func(key string) Listing

// AddSpread makes the list of a spread known until remove is called.
func (t *Table) AddSpread(prefix string, list Lister) (remove func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lists == nil {
		t.lists = make(map[string]*Lister)
	}
	t.lists[prefix] = &list
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.lists[prefix] == &list {
			delete(t.lists, prefix)
		}
	}
}

// Listing looks a key up in the list of the spread with the given prefix.
func (t *Table) Listing(prefix, key string) Listing {
	t.mu.RLock()
	list := t.lists[prefix]
	t.mu.RUnlock()
	if list == nil {
		return NoSpread
	}
	return (*list)(key)
}
