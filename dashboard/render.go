package dashboard

import (
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"fmt"
	"html/template"
	"io"
	"io/fs"
	"maps"
	"math"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/work"
)

//go:embed templates
var templateFS embed.FS

// templates maps each page name to its template, combined with the layout. staleTemplates render a replica's last known
// state: they differ in the function "stale", so that every part of a page can ask it, whatever its data.
// Both are parsed for the first page, since most pods never show one.
var (
	templates      = sync.OnceValue(func() map[string]*template.Template { return parseTemplates(false /* stale */) })
	staleTemplates = sync.OnceValue(func() map[string]*template.Template { return parseTemplates(true /* stale */) })
)

// staticETag is the ETag of all static files: a hash of their contents.
var staticETag = hashStaticFiles()

func parseTemplates(stale bool) map[string]*template.Template {
	layout := template.New("layout.html").Funcs(templateFuncs).Funcs(template.FuncMap{"stale": func() bool { return stale }})
	layout = template.Must(layout.ParseFS(templateFS, "templates/layout.html", "templates/parts.html", "templates/work.html"))
	names := append(slices.Collect(maps.Keys(pages)), "error")
	all := make(map[string]*template.Template, len(names))
	for _, name := range names {
		all[name] = template.Must(template.Must(layout.Clone()).ParseFS(templateFS, "templates/"+name+".html"))
	}
	return all
}

func hashStaticFiles() string {
	sum := sha256.New()
	names, _ := fs.Glob(static, "static/*") // the pattern is valid
	for _, name := range names {
		body, err := fs.ReadFile(static, name)
		if err != nil {
			panic(err) // unreachable: the file is embedded
		}
		sum.Write(body)
	}
	return `"` + hex.EncodeToString(sum.Sum(nil)[:8]) + `"`
}

const dateTimeLayout = "2006-01-02 15:04:05.999999999 UTC"

var templateFuncs = template.FuncMap{
	"ago":         func(t time.Time) string { return formatDuration(time.Since(t)) },
	"until":       func(t time.Time) string { return formatDuration(time.Until(t)) },
	"displayName": displayName,
	"rfc3339":     func(t time.Time) string { return t.UTC().Format(time.RFC3339) },
	"dateTime":    func(t time.Time) string { return t.UTC().Format(dateTimeLayout) },
	"exactTime":   func(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) },
	"isPast":      func(t time.Time) bool { return t.Before(time.Now()) },
	"rate": func(v float64) string {
		return strconv.FormatFloat(v, 'f', max(0, 2-int(math.Floor(math.Log10(v)))), 64)
	},
	"timeOfDay":             func(t time.Time) string { return t.UTC().Format(time.TimeOnly) },
	"digits":                digitGroups,
	"duration":              formatDuration,
	"plus":                  func(a, b int) int { return a + b },
	"unreachable":           func(reachable *bool) bool { return reachable != nil && !*reachable },
	"process":               processName,
	"minus":                 func(a, b uint64) uint64 { return a - b },
	"previousWaitersOffset": func(from int) int { return max(from-maxWaitersShown, 0) },
	"trimErrorPrefix":       func(cause string) string { return strings.TrimPrefix(cause, "quorumlock: ") },
	"isFunctionFailure":     func(problem string) bool { return problem == work.FunctionFailed },
	"message":               health.Parse,
	"otherWarnings":         health.OtherWarnings,
	"spreadRows":            spreadRows,
	"singletonRows":         singletonRows,
	"columns":               columns,
	"link":                  pageURL,
	"pager":                 newPager,
	"orderings":             func() []sortOption { return sortOptions },
}

type column struct {
	Name string
	Num  bool // whether the column is numeric
}

// columns returns the columns of a table. A leading # in a name marks a numeric column.
func columns(names ...string) (all []column) {
	for _, name := range names {
		plain, num := strings.CutPrefix(name, "#")
		all = append(all, column{plain, num})
	}
	return all
}

// A sortOption is a sort order that the locks page offers.
type sortOption struct{ Key, Name string }

var sortOptions = []sortOption{{"", "name"}, {"wait", "longest wait"}, {"age", "oldest hold"}, {"queue", "longest queue"}}

// pageURL returns the relative URL of a page. pairs are alternating query keys and values. Default values are omitted.
func pageURL(page string, pairs ...any) string {
	q := make(url.Values)
	for i := 0; i < len(pairs); i += 2 {
		if v := pairs[i+1]; v != "" && v != defaultLimit {
			q.Set(fmt.Sprint(pairs[i]), fmt.Sprint(v))
		}
	}
	return page + "?" + q.Encode()
}

// A pager holds the links to the previous and next pages. A link is empty if there is no such page.
type pager struct{ Label, Previous, Next string }

// newPager returns the links around the current page. A cursor is the "after" parameter of a page, and is empty for the
// first page. nextCursor is empty if there is no next page.
func newPager(label, page, currentCursor, previousCursor, nextCursor string, pairs ...any) pager {
	p := pager{Label: label}
	if currentCursor != "" {
		p.Previous = pageURL(page, append(pairs, "after", previousCursor)...)
	}
	if nextCursor != "" {
		p.Next = pageURL(page, append(pairs, "after", nextCursor)...)
	}
	return p
}

// layoutData is the input of the layout template, which wraps every page.
type layoutData struct {
	Site     string // Options.Title
	Title    string
	PageName string
	Process  string // name of the serving process
	JSON     string // URL of the page's JSON form
	Data     any    // input of the page's own template
	Now      time.Time
	Cluster  healthView

	KnowsLockCount bool // false on a client
	Renews         bool // false for the response to a POST, which cannot be requested again

	CanAct  bool   // actions are enabled, so pages show their forms
	AskUser bool   // forms ask for the user's name
	Token   string // CSRF token
}

func (rs *responder) render(w io.Writer, pg page, data any) error {
	status := rs.h.node.Status()
	layout := layoutData{
		Site: rs.h.opts.Title, Title: pg.title, PageName: rs.pageName, Data: data, Now: time.Now(), Cluster: healthOf(status),
		Process:        processName(status.ReplicaID, knownInstances(rs.h.node).Self),
		KnowsLockCount: hasClusterStats(status),
		Renews:         rs.r.Method != http.MethodPost,
		CanAct:         rs.h.opts.Authorize != nil, AskUser: rs.h.opts.User == nil,
	}
	if pg.template != "error" && pg.template != "live" {
		layout.JSON = pg.template + ".json"
		if q := rs.r.URL.RawQuery; q != "" {
			layout.JSON += "?" + q
		}
	}
	if layout.CanAct && slices.Contains([]string{"cluster", "lock", "session", "election", "job"}, pg.template) {
		layout.Token = rs.h.csrfToken(rs.w, rs.r)
	}
	if rs.stale {
		return staleTemplates()[pg.template].Execute(w, layout)
	}
	return templates()[pg.template].Execute(w, layout)
}

// formatDuration formats d as a whole number of a suitable unit, such as "5 min".
func formatDuration(d time.Duration) string {
	switch d = max(d, 0); {
	case d < time.Second:
		return strconv.Itoa(int(d/time.Millisecond)) + " ms"
	case d < 2*time.Minute:
		return strconv.Itoa(int(d/time.Second)) + " s"
	case d < 2*time.Hour:
		return strconv.Itoa(int(d/time.Minute)) + " min"
	case d < 48*time.Hour:
		return strconv.Itoa(int(d/time.Hour)) + " h"
	default:
		return strconv.Itoa(int(d/(24*time.Hour))) + " days"
	}
}

// digitGroups splits a number into groups of three digits. The page separates the groups with a CSS margin, so that
// copying and searching see the plain number, as it appears in logs.
func digitGroups(n any) (groups []string) {
	if p, ok := n.(*int); ok {
		n = *p
	}
	s := fmt.Sprint(n)
	first := (len(s)-1)%3 + 1
	for groups = append(groups, s[:first]); first < len(s); first += 3 {
		groups = append(groups, s[first:first+3])
	}
	return groups
}

// invisibleSpaces matches leading, trailing and repeated spaces, which HTML would hide.
var invisibleSpaces = regexp.MustCompile(`^ +| +$| {2,}`)

// displayName makes the unprintable characters and hidden spaces in a name visible.
func displayName(name string) string {
	return invisibleSpaces.ReplaceAllStringFunc(api.Printable(name), func(s string) string { return strings.Repeat("␣", len(s)) })
}
