// Package invalid marks errors about one setting, so that the tuning API can tell of them
// by the names that its callers know.
package invalid

import "fmt"

// FieldError is an error about one field of a configuration. It reads and matches as the one it was made of.
type FieldError struct {
	Field string // as in Go, with those that it is part of: "Guards.FloorRate"
	Value string
	Bound string // what it has to be

	err error
}

// Mark returns err as a [FieldError].
func Mark(err error, field string, value any, bound string) error {
	return &FieldError{Field: field, Value: fmt.Sprint(value), Bound: bound, err: err}
}

func (f *FieldError) Error() string { return f.err.Error() }
func (f *FieldError) Unwrap() error { return f.err }

// Faults returns all that err wraps or joins, in their order.
func Faults(err error) (all []*FieldError) {
	switch e := err.(type) { //nolint:errorlint // this is the walk of the tree
	case *FieldError:
		return []*FieldError{e}
	case interface{ Unwrap() error }:
		return Faults(e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, each := range e.Unwrap() {
			all = append(all, Faults(each)...)
		}
	}
	return all
}
