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
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/sessions"
)

//go:embed templates
var sources embed.FS

// templates are the pages, each within the layout.
var templates = parse()

// fileTag stands for what all files are made of.
var fileTag = tag()

func parse() map[string]*template.Template {
	layout := template.Must(template.New("layout.html").Funcs(functions).ParseFS(sources, "templates/layout.html", "templates/parts.html"))
	names := append(slices.Collect(maps.Keys(pages)), "error")
	all := make(map[string]*template.Template, len(names))
	for _, name := range names {
		all[name] = template.Must(template.Must(layout.Clone()).ParseFS(sources, "templates/"+name+".html"))
	}
	return all
}

func tag() string {
	sum := sha256.New()
	for _, name := range []string{"style.css", "live.js", "renew.js", "icon.svg"} {
		body, err := fs.ReadFile(static, "static/"+name)
		if err != nil {
			panic(err) // it was embedded
		}
		sum.Write(body)
	}
	return `"` + hex.EncodeToString(sum.Sum(nil)[:8]) + `"`
}

var functions = template.FuncMap{
	"ago":    func(t time.Time) string { return span(time.Since(t)) },
	"until":  func(t time.Time) string { return span(time.Until(t)) },
	"show":   show,
	"stamp":  func(t time.Time) string { return t.UTC().Format(time.RFC3339) },
	"clock":  func(t time.Time) string { return t.UTC().Format(time.TimeOnly) },
	"digits": digits,
	"span":   span,
	"plus":   func(a, b int) int { return a + b },
	"lost":   func(reachable *bool) bool { return reachable != nil && !*reachable },
	"process": func(id uint64) string {
		if id == 0 {
			return "a process without an id"
		}
		if sessions.IsClient(id) {
			return "client " + quote(id)
		}
		return "replica " + quote(id)
	},
	"less":      func(a, b uint64) uint64 { return a - b },
	"back":      func(from int) int { return max(from-lineLimit, 0) },
	"plain":     func(cause string) string { return strings.TrimPrefix(cause, "quorumlock: ") },
	"columns":   columns,
	"link":      link,
	"pager":     pagesOf,
	"orderings": func() []ordering { return orderings },
}

type column struct {
	Name string
	Num  bool // it has numbers
}

// columns returns the columns of a table. Names of those with numbers begin with #.
func columns(names ...string) (all []column) {
	for _, name := range names {
		plain, num := strings.CutPrefix(name, "#")
		all = append(all, column{plain, num})
	}
	return all
}

// An ordering is one in which the page of locks can be read.
type ordering struct{ Key, Name string }

var orderings = []ordering{{"", "name"}, {"wait", "longest wait"}, {"age", "oldest hold"}, {"queue", "longest queue"}}

// link returns the address of a page with its parameters, which are keys and values in turn.
// What a page assumes anyway is left out.
func link(page string, pairs ...any) string {
	q := make(url.Values)
	for i := 0; i < len(pairs); i += 2 {
		if v := pairs[i+1]; v != "" && v != defaultLimit {
			q.Set(fmt.Sprint(pairs[i]), fmt.Sprint(v))
		}
	}
	return page + "?" + q.Encode()
}

// A pager leads to the pages before and behind one, if there are any.
type pager struct{ Label, Previous, Next string }

func pagesOf(label, page, after, previous, next string, pairs ...any) pager {
	p := pager{Label: label}
	if after != "" {
		p.Previous = link(page, append(pairs, "after", previous)...)
	}
	if next != "" {
		p.Next = link(page, append(pairs, "after", next)...)
	}
	return p
}

// A frame is what the layout shows around a page.
type frame struct {
	Site    string // Options.Title
	Title   string
	At      string
	Replica uint64
	JSON    string // where this page is as JSON
	Data    any
	Now     time.Time
	Cluster condition
	Stale   bool // Data may be out of date

	CanAct  bool
	AsksWho bool   // who acts must say who that is
	Token   string // against forged forms
}

func (p *reply) render(w io.Writer, which page, data any) error {
	status := p.h.node.Status()
	f := frame{
		Site: p.h.opts.Title, Title: which.title, At: p.at, Data: data, Replica: status.ReplicaID, Now: time.Now(), Cluster: conditionOf(status),
		Stale: p.stale, CanAct: p.h.opts.Authorize != nil, AsksWho: p.h.opts.User == nil,
	}
	if which.template != "error" && which.template != "live" {
		f.JSON = which.template + ".json"
		if q := p.r.URL.RawQuery; q != "" {
			f.JSON += "?" + q
		}
	}
	if f.CanAct && slices.Contains([]string{"cluster", "lock", "session", "jobs"}, which.template) {
		f.Token = p.h.formToken(p.w, p.r)
	}
	return templates[which.template].Execute(w, f)
}

// span says how long something took, in one or two words.
func span(d time.Duration) string {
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

// digits splits a number into groups of three. The page sets them apart by a margin: copied
// or searched for, it is a number as in a log.
func digits(n any) (groups []string) {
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

// hidden are spaces that one would not see.
var hidden = regexp.MustCompile(`^ +| +$| {2,}`)

// show makes visible what is in a name.
func show(name string) string {
	return hidden.ReplaceAllStringFunc(api.Printable(name), func(s string) string { return strings.Repeat("␣", len(s)) })
}
