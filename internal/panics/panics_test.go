package panics_test

import (
	"io"
	"net/url"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/internal/panics"
)

func TestText(t *testing.T) {
	type node struct{ next any }
	cycle := make([]any, 1)
	cycle[0] = cycle
	for want, v := range map[string]any{
		"<nil>":                             (*node)(nil),
		"oh":                                "oh",
		"EOF":                               io.EOF,
		"[1s]":                              []time.Duration{time.Second},
		"&{7}":                              &node{7},
		"{<nil>}":                           node{},
		"a value of type url.Values":        url.Values{},
		"a value of type *panics_test.node": &node{cycle},
		"a value of type reflect.Value":     reflect.ValueOf(cycle),
		"5":                                 reflect.ValueOf(5),
		"a value of type [1000]int":         [1000]int{},
	} {
		assert.Equal(t, want, panics.Text(v))
	}
}
