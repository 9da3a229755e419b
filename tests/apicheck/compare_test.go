package apicheck

import (
	"cmp"
	"fmt"
	"go/types"
	"reflect"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
)

// A packageSet has packages by import path.
type packageSet map[string]*types.Package

var shorten = strings.NewReplacer(rootModule+"/", "", rootModule, "quorumlock").Replace

// incompatibleChanges returns one line for each name whose users would break.
func incompatibleChanges(released, current packageSet) (lines []string) {
	c := comparison{current: current, visited: make(map[[2]*types.Named]bool), changes: make(map[string]string), moved: make(map[string]bool)}
	for path, old := range released {
		if current[path] == nil {
			c.changes[path] = "package removed"
			continue
		}
		for _, name := range old.Scope().Names() {
			if object := old.Scope().Lookup(name); object.Exported() {
				c.compareObjects(path+"."+name, object, current[path].Scope().Lookup(name))
			}
		}
	}
	plainReceiver := strings.NewReplacer("(*", "", ")", "")
	for path, old := range released {
		if current[path] == nil {
			continue
		}
		for _, change := range apidiff.Changes(old, current[path]).Changes {
			name, how, _ := strings.Cut(change.Message, ": ")
			if name = plainReceiver.Replace(name); !strings.HasPrefix(name, rootModule) { // else it is a member of an imported type
				name = path + "." + name
			}
			if !change.Compatible && !(c.moved[name] && strings.HasPrefix(how, "changed from")) {
				c.changes[name] = how
			}
		}
	}
	for name, how := range c.changes {
		lines = append(lines, shorten(name+": "+how))
	}
	return lines
}

// A comparison finds what apidiff misses. That compares a type of another package by name alone, so
// it sees neither type arguments nor what lies behind an alias, and it ignores JSON tags. For the same reason it
// reports a type that has moved to another package and left an alias, which breaks nobody.
type comparison struct {
	current packageSet
	visited map[[2]*types.Named]bool
	changes map[string]string // by qualified name
	moved   map[string]bool   // names whose type is the same, and is made of one that has moved
}

func (c *comparison) compareObjects(name string, old, now types.Object) {
	if now == nil {
		c.changes[name] = "removed"
		return
	}
	c.compareTypes(name, old.Type(), now.Type())
	if reflect.TypeOf(old) != reflect.TypeOf(now) { // a constant that became a variable, say
		delete(c.moved, name)
	} else if was, ok := old.(*types.Const); ok && c.moved[name] && was.Val().ExactString() != now.(*types.Const).Val().ExactString() {
		c.changes[name] = fmt.Sprintf("value changed from %s to %s", was.Val(), now.(*types.Const).Val())
	}
}

func (c *comparison) compareTypes(name string, old, now types.Type) {
	if !c.same(old, now) {
		c.changes[name] = fmt.Sprintf("changed from %s to %s", old, now)
	} else if hasMoved(old, now) {
		c.moved[name] = true
	}
}

// hasMoved reports whether a named type that two same types are made of is declared in another package now.
func hasMoved(old, now types.Type) bool {
	old, now = types.Unalias(old), types.Unalias(now)
	if named, ok := old.(*types.Named); ok && named.Obj().Pkg() != nil && named.Obj().Pkg().Path() != now.(*types.Named).Obj().Pkg().Path() {
		return true
	}
	_, oldParts := decompose(old)
	_, nowParts := decompose(now)
	return !slices.EqualFunc(oldParts, nowParts, func(a, b types.Type) bool { return !hasMoved(a, b) })
}

// same reports whether now can stand where old stood. It compares the members of each of our types
// that it meets.
func (c *comparison) same(old, now types.Type) bool {
	old, now = types.Unalias(old), types.Unalias(now)
	oldShape, oldParts := decompose(old)
	nowShape, nowParts := decompose(now)
	if oldShape != nowShape || !slices.EqualFunc(oldParts, nowParts, c.same) {
		return false
	}
	oldNamed, ok := old.(*types.Named)
	if !ok {
		return true
	}
	oldNamed, nowNamed := oldNamed.Origin(), now.(*types.Named).Origin()
	object := oldNamed.Obj()
	if object.Pkg() == nil || !ours(object.Pkg().Path()) {
		return oldNamed.String() == nowNamed.String()
	}
	if p := c.current[object.Pkg().Path()]; p != nil && object.Exported() { // users can spell its name
		if declared := p.Scope().Lookup(object.Name()); declared == nil || types.Unalias(declared.Type()) != nowNamed {
			return false
		}
	}
	if pair := [2]*types.Named{oldNamed, nowNamed}; !c.visited[pair] {
		c.visited[pair] = true
		c.compareMembers(object.Pkg().Path()+"."+object.Name(), oldNamed, nowNamed)
	}
	return true
}

func (c *comparison) compareMembers(name string, old, now *types.Named) {
	if types.Comparable(old) && !types.Comparable(now) {
		c.changes[name] = "no longer comparable"
	}
	for _, receivers := range [][2]types.Type{{old, now}, {types.NewPointer(old), types.NewPointer(now)}} {
		for selection := range types.NewMethodSet(receivers[0]).Methods() {
			if method := selection.Obj(); method.Exported() {
				found, _, _ := types.LookupFieldOrMethod(receivers[1], false, nil, method.Name())
				c.compareObjects(name+"."+method.Name(), method, found)
			}
		}
	}
	oldStruct, wasStruct := old.Underlying().(*types.Struct)
	nowStruct, isStruct := now.Underlying().(*types.Struct)
	if !wasStruct || !isStruct {
		c.compareTypes(name, old.Underlying(), now.Underlying())
		return
	}
	for i := range oldStruct.NumFields() {
		field := oldStruct.Field(i)
		if !field.Exported() {
			continue
		}
		qualified := name + "." + field.Name()
		j := slices.IndexFunc(slices.Collect(nowStruct.Fields()), func(f *types.Var) bool { return f.Name() == field.Name() })
		if j < 0 {
			c.changes[qualified] = "removed"
			continue
		}
		c.compareTypes(qualified, field.Type(), nowStruct.Field(j).Type())
		oldTag, nowTag := reflect.StructTag(oldStruct.Tag(i)).Get("json"), reflect.StructTag(nowStruct.Tag(j)).Get("json")
		if !keepsJSONKey(field.Name(), oldTag, nowTag) {
			c.changes[qualified] = fmt.Sprintf("JSON tag changed from %q to %q", oldTag, nowTag)
		}
	}
}

// keepsJSONKey reports whether a field is still encoded under its key whenever it was before.
func keepsJSONKey(field, oldTag, nowTag string) bool {
	if oldTag == "" { // no spelling was promised, but encoding/json must still find it
		key, _, _ := strings.Cut(nowTag, ",")
		return strings.EqualFold(field, cmp.Or(key, field))
	}
	return slices.Contains([]string{"-", nowTag, nowTag + ",omitempty", nowTag + ",omitzero"}, oldTag)
}

// decompose splits a type into the types that it is made of, and a description of the rest.
func decompose(typ types.Type) (shape string, parts []types.Type) {
	switch typ := typ.(type) {
	case *types.Named:
		return "named", slices.Collect(typ.TypeArgs().Types())
	case *types.Basic:
		return fmt.Sprint("basic", typ.Kind()), nil
	case *types.TypeParam:
		return fmt.Sprint("parameter", typ.Index()), nil
	case *types.Pointer:
		return "pointer", []types.Type{typ.Elem()}
	case *types.Slice:
		return "slice", []types.Type{typ.Elem()}
	case *types.Array:
		return fmt.Sprint("array", typ.Len()), []types.Type{typ.Elem()}
	case *types.Chan:
		return fmt.Sprint("chan", typ.Dir()), []types.Type{typ.Elem()}
	case *types.Map:
		return "map", []types.Type{typ.Key(), typ.Elem()}
	case *types.Signature:
		return fmt.Sprint("func", typ.Variadic()), []types.Type{typ.Params(), typ.Results()}
	case *types.Tuple:
		for v := range typ.Variables() {
			parts = append(parts, v.Type())
		}
		return "tuple", parts
	case *types.Struct:
		for field := range typ.Fields() {
			shape, parts = shape+" "+field.Name(), append(parts, field.Type())
		}
		return "struct" + shape, parts
	case *types.Interface:
		for method := range typ.Methods() {
			shape, parts = shape+" "+method.Name(), append(parts, method.Type())
		}
		return "interface" + shape, parts
	}
	return typ.String(), nil
}
