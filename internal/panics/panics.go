// Package panics describes what was passed to panic.
package panics

import (
	"fmt"
	"reflect"
)

// mostParts is how many fields and elements a value may have to be printed.
const mostParts = 256

// Text is v as %v prints it, or only its type if it has many parts or contains a map. Printing a value
// that contains itself, or a map that is being written to, ends the program, and no recover helps.
func Text(v any) string {
	value, ok := v.(reflect.Value) // fmt prints what that holds, and does not call its String
	if !ok {
		value = reflect.ValueOf(v)
	}
	if value.Kind() == reflect.Pointer && !describesItself(value) {
		value = value.Elem() // fmt follows only the outermost pointer
	}
	if left := mostParts; !printable(value, &left) {
		return fmt.Sprintf("a value of type %T", v)
	}
	return fmt.Sprint(v)
}

// printable goes where fmt would, for as many parts as are left.
func printable(v reflect.Value, left *int) bool {
	if *left--; *left < 0 {
		return false
	}
	if !v.IsValid() || describesItself(v) {
		return true
	}
	switch v.Kind() {
	case reflect.Map:
		return false
	case reflect.Interface:
		return printable(v.Elem(), left)
	case reflect.Struct:
		return allPrintable(v.NumField(), v.Field, left)
	case reflect.Slice, reflect.Array:
		return allPrintable(v.Len(), v.Index, left)
	default:
		return true
	}
}

func allPrintable(n int, part func(int) reflect.Value, left *int) bool {
	for i := range n {
		if !printable(part(i), left) {
			return false
		}
	}
	return true
}

// describesItself says that fmt calls a method of v instead of looking into it.
func describesItself(v reflect.Value) bool {
	if !v.CanInterface() {
		return false
	}
	switch v.Interface().(type) {
	case error, fmt.Stringer, fmt.Formatter:
		return true
	default:
		return false
	}
}
