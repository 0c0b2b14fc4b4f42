package client

import (
	"context"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Answer is an answer as the server sent it.
type Answer struct {
	Body json.RawMessage
	// Start is the run of the program that has answered a read, as [Event.Start]. It changes with
	// a restart, and from one replica to another. It is "" if the server has not said it.
	Start string

	into any
}

type keepKey struct{}

// Keep returns a context that makes operations also store the server's whole answer in a. Use
// it to see fields from a newer server that package api does not know. Concurrent calls each
// need their own Answer.
func Keep(ctx context.Context, a *Answer) context.Context {
	return context.WithValue(ctx, keepKey{}, a)
}

// Unknown returns the fields of the answer that package api does not know, each
// once and by its path, such as "stages.colour", in alphabetical order.
func (a *Answer) Unknown() []string {
	if a.into == nil {
		return nil
	}
	found := map[string]bool{}
	var v any
	if json.Unmarshal(a.Body, &v) == nil { // it was decoded before
		unknown(v, reflect.TypeOf(a.into), "", found)
	}
	return slices.Sorted(maps.Keys(found))
}

// unknown compares a decoded value with the type that stands for it.
func unknown(v any, t reflect.Type, at string, found map[string]bool) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch v := v.(type) {
	case []any:
		if t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Uint8 {
			for _, e := range v {
				unknown(e, t.Elem(), at, found)
			}
		}
	case map[string]any:
		for name, e := range v {
			switch inner := under(t, name); {
			case inner != nil:
				unknown(e, inner, join(at, name), found)
			case t.Kind() == reflect.Struct:
				found[join(at, name)] = true
			}
		}
	}
}

func join(at, name string) string {
	if at == "" {
		return name
	}
	return at + "." + name
}

// under returns the type of what an object of type t has under that name, or nil.
func under(t reflect.Type, name string) reflect.Type {
	if t.Kind() == reflect.Map {
		return t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return nil
	}
	for f := range t.Fields() {
		tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && tag == "" {
			if inner := under(f.Type, name); inner != nil {
				return inner
			}
		}
		if tag == name && tag != "" {
			return f.Type
		}
	}
	return nil
}
