package main

import (
	"cmp"
	"encoding"
	"encoding/json"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/locktype"
)

var update = flag.Bool("update", false, "write docs/schema.json anew, which may only grow")

// printed are the types of what the commands print with -json.
var printed = map[string]any{
	"status": []replicaStatus{}, "members": []api.Member{}, "locks": []api.Lock{}, "lock": api.Lock{}, "sessions": []api.Session{},
	"clients": []api.Client{}, "elections": []api.Lock{}, "jobs": []api.Job{}, "busiest": []api.Busiest{}, "watch": api.Change{},
	"failing": []api.Election{}, "election": api.Election{}, "job": api.Job{}, "retry": api.Done{},
	"force-release": api.Done{}, "yield": api.Done{}, "close-session": api.Done{}, "raise-tokens": api.Done{},
	"inspect": datadir.DirectoryInfo{}, "backup": locktype.BackupInfo{}, "restore": locktype.BackupInfo{}, "version": build{},
}

// answered are the other types that a dashboard answers with.
var answered = []any{api.Cluster{}, api.Locks{}, api.Sessions{}, api.OneSession{}, api.Clients{}, api.Elections{}, api.Jobs{},
	api.FailingElections{}}

// publishedNames maps renamed Go types to the names that they keep in the schema, where programs may refer to them.
var publishedNames = map[string]string{"replicaStatus": "seen"}

// A schema is a part of a JSON Schema.
type schema = map[string]any

// described returns the schema of a type, and puts those of its structs into defs.
func described(t *testing.T, typ reflect.Type, notes map[string]string, defs schema) schema {
	switch {
	case typ == reflect.TypeFor[time.Time]():
		return schema{"type": "string", "format": "date-time"}
	case typ.Kind() == reflect.String, typ.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return schema{"type": "string"}
	case typ.Kind() == reflect.Bool:
		return schema{"type": "boolean"}
	case typ.Kind() == reflect.Float64:
		return schema{"type": "number"}
	case typ.Kind() == reflect.Pointer:
		return described(t, typ.Elem(), notes, defs)
	case typ.Kind() == reflect.Slice:
		return schema{"type": "array", "items": described(t, typ.Elem(), notes, defs)}
	case typ.Kind() == reflect.Map:
		return schema{"type": "object", "additionalProperties": described(t, typ.Elem(), notes, defs)}
	case typ.Kind() != reflect.Struct:
		return schema{"type": "integer"}
	}
	def := cmp.Or(publishedNames[typ.Name()], typ.Name())
	if defs[def] == nil {
		fields, always := schema{}, []string{}
		defs[def] = schema{"type": "object", "description": notes[typ.Name()], "properties": fields, "required": &always}
		for _, f := range reflect.VisibleFields(typ) {
			name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
			if f.Anonymous {
				continue // its fields are visible too
			}
			if !f.IsExported() {
				continue
			}
			require.Regexp(t, "^[a-z][A-Za-z0-9]*$", name, "%v.%s", typ, f.Name)
			of := typ
			if n := len(f.Index) - 1; n > 0 {
				of = typ.FieldByIndex(f.Index[:n]).Type
			}
			if of.Kind() == reflect.Pointer {
				of = of.Elem()
			} else if !strings.HasPrefix(options, "omit") {
				always = append(always, name)
			}
			is := described(t, f.Type, notes, defs)
			if note := notes[of.Name()+"."+f.Name]; note != "" {
				is["description"] = note
			}
			fields[name] = is
		}
	}
	return schema{"$ref": "#/$defs/" + def}
}

// comments returns those of the types in some files, and of their fields.
func comments(t *testing.T, patterns ...string) map[string]string {
	notes := make(map[string]string)
	text := func(doc, comment *ast.CommentGroup) string {
		return strings.Join(strings.Fields(doc.Text()+" "+comment.Text()), " ")
	}
	for _, pattern := range patterns {
		files, err := filepath.Glob(pattern)
		require.NoError(t, err)
		for _, name := range files {
			f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
			require.NoError(t, err)
			ast.Inspect(f, func(n ast.Node) bool {
				d, ok := n.(*ast.GenDecl)
				if !ok || d.Tok != token.TYPE {
					return true
				}
				is := d.Specs[0].(*ast.TypeSpec)
				notes[is.Name.Name] = text(d.Doc, nil)
				if is, ok := is.Type.(*ast.StructType); ok {
					for _, field := range is.Fields.List {
						for _, id := range field.Names {
							notes[d.Specs[0].(*ast.TypeSpec).Name.Name+"."+id.Name] = text(field.Doc, field.Comment)
						}
					}
				}
				return false
			})
		}
	}
	return notes
}

// lost returns what one schema says and another does not. Descriptions are for people.
func lost(at string, one, other any) (all []string) {
	switch one := one.(type) {
	case map[string]any:
		other, _ := other.(map[string]any)
		for key, is := range one {
			if key != "description" {
				all = append(all, lost(at+"/"+key, is, other[key])...)
			}
		}
	case []any:
		other, _ := other.([]any)
		for _, is := range one {
			if !slices.Contains(other, is) {
				all = append(all, fmt.Sprint(at, "/", is))
			}
		}
	default:
		if one != other {
			all = append(all, at)
		}
	}
	return all
}

// Programs read the JSON: docs/CLI.md promises them that it only grows, and docs/schema.json
// says what there is.
func TestJSONOnlyGrows(t *testing.T) {
	const file = "../../docs/schema.json"
	notes := comments(t, "../../dashboard/api/*.go", "../../locktype/backup.go", "../../internal/engine/datadir/inspect.go", "*.go")
	defs := schema{}
	for command, v := range printed {
		defs[command] = described(t, reflect.TypeOf(v), notes, defs)
	}
	for _, v := range answered {
		described(t, reflect.TypeOf(v), notes, defs)
	}
	text, err := json.MarshalIndent(schema{
		"$schema":     "https://json-schema.org/draft/2020-12/schema",
		"description": "What the commands of quorumlock print with -json, and what a dashboard answers. Ignore fields that you do not know: later versions have more.",
		"$defs":       defs,
	}, "", "  ")
	require.NoError(t, err)
	var before, now any
	require.NoError(t, json.Unmarshal(text, &now))
	if known, err := os.ReadFile(file); !*update || err == nil {
		require.NoError(t, err)
		require.NoError(t, json.Unmarshal(known, &before))
		require.Empty(t, lost("", before, now), "programs rely on this")
	}
	if *update {
		require.NoError(t, os.WriteFile(file, append(text, '\n'), 0o666))
		return
	}
	require.Empty(t, lost("", now, before), "new, and not described yet: go test ./cmd/quorumlock -run TestJSONOnlyGrows -update")
}

func TestJSONOnlyGrowsBites(t *testing.T) {
	var was, is any
	require.NoError(t, json.Unmarshal([]byte(`{"a":{"type":"string"},"b":{"type":"string"},"required":["a","b"]}`), &was))
	require.NoError(t, json.Unmarshal([]byte(`{"a":{"type":"integer"},"c":{"type":"string"},"required":["a","c"]}`), &is))
	require.ElementsMatch(t, []string{"/a/type", "/b/type", "/required/b"}, lost("", was, is))
	require.Empty(t, lost("", was, was))
}

// What a command prints is what the schema has for it.
func TestJSONIsAsDescribed(t *testing.T) {
	url := pagesOf(t, "text", 200)
	for command, v := range printed {
		args := map[string][]string{
			"election": {"x"}, "job": {"x"}, "retry": {"x"},
			"lock": {"x"}, "yield": {"-wait", "0s", "x"}, "close-session": {"x"}, "force-release": {"x", "1"},
		}[command]
		switch command {
		case "inspect", "backup", "restore", "watch": // see their own tests
			continue
		case "version":
		default:
			args = append(args, "-url", url)
		}
		_, out, errs := tried(t, append([]string{command, "-json"}, args...)...)
		d := json.NewDecoder(strings.NewReader(out))
		d.DisallowUnknownFields()
		require.NoError(t, d.Decode(reflect.New(reflect.TypeOf(v)).Interface()), "%s: %s%s", command, out, errs)
	}
}
