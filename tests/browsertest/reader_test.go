package browsertest

import (
	"encoding/json"
	"regexp"
	"slices"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

// A heard is what a screen reader is told of one part of a page.
type heard struct{ role, name string }

// listen returns what a screen reader is told of the page that is open.
func (b *browser) listen() (all []heard) {
	b.t.Helper()
	tree, err := chromedp.Call(b.ctx, accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{})
	require.NoError(b.t, err)
	text := func(v *accessibility.Value) (s string) {
		if v != nil && len(v.Value) > 0 {
			_ = json.Unmarshal(v.Value, &s) // other values are no names
		}
		return s
	}
	for _, n := range tree.Nodes {
		if !n.Ignored {
			all = append(all, heard{text(n.Role), text(n.Name)})
		}
	}
	return all
}

// speaks fails if the page lacks its landmarks or a heading of the first rank, does not say where one is, or has no name
// for something that can be used, a table or a column of it, on a phone too, where tables are shown as cards.
func (b *browser) speaks(page string) {
	b.t.Helper()
	all := b.listen()
	count := func(role string) (n int) {
		for _, h := range all {
			if h.role == role {
				n++
			}
		}
		return n
	}
	require.Equal(b.t, 1, count("main"), page)
	require.Equal(b.t, 1, count("banner"), page)
	require.Contains(b.t, all, heard{"navigation", "Pages"}, page)
	for _, h := range all {
		if slices.Contains([]string{"link", "button", "textbox", "searchbox", "checkbox", "table", "columnheader", "rowheader", "heading", "DisclosureTriangle"}, h.role) {
			require.NotEmpty(b.t, h.name, "%s: %s", page, h.role)
		}
	}
	if count("table") > 0 {
		require.NotZero(b.t, count("row"), page)
		require.NotZero(b.t, count("rowheader")+count("columnheader"), page)
		require.NotZero(b.t, count("cell")+count("gridcell"), page)
	}
}

func (b *browser) speaksOfLocks() {
	b.t.Helper()
	b.look("locks", "light", 1200, 800)
	all := b.listen()
	require.True(b.t, slices.ContainsFunc(all, func(h heard) bool {
		return h.role == "table" && regexp.MustCompile(`^\d\d\d locks in use, sorted by name$`).MatchString(h.name)
	}), "%v", all)
	require.Contains(b.t, all, heard{"columnheader", "Held by"})
	require.Contains(b.t, all, heard{"searchbox", "Name, owner or session"})
}
