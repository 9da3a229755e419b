package dashboard

import (
	"slices"
	"sync"
)

// A pageKey identifies one page of a lock listing in name order.
type pageKey struct {
	prefix string
	filter string // distinguishes listings of the same prefix with different filters
	after  string // cursor: the page starts after this name
	limit  int
}

// cursorCacheSize is the number of cached page links. A link is evicted once that many other pages have been read.
const cursorCacheSize = 256

// A cursorCache remembers the predecessor of recently listed pages. Every page links to the previous page, and finding
// that page by scanning all earlier locks would make paging through a whole listing quadratic.
type cursorCache struct {
	mu    sync.Mutex
	links []pageLink // oldest first
}

// A pageLink pairs a page with its predecessor.
type pageLink struct {
	to   pageKey
	from string // cursor of the previous page
}

// add records that the page with cursor next follows the given page.
func (c *cursorCache) add(page pageKey, next string) {
	link := pageLink{to: page, from: page.after}
	link.to.after = next
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.links = append(c.links, link); len(c.links) > cursorCacheSize {
		c.links = c.links[1:]
	}
}

// previous returns the cursor of the page that most recently led to the given page.
func (c *cursorCache) previous(page pageKey) (after string, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, link := range slices.Backward(c.links) {
		if link.to == page {
			return link.from, true
		}
	}
	return "", false
}
