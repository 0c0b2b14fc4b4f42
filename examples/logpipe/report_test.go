package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// JSON needs no escape for these, and a terminal acts on some.
func TestJSONDoesNotSteerTheTerminal(t *testing.T) {
	const odd = "\x7f\u0085\u009b\u202e\u2066\U000e0041"
	const text = `ä\` + odd + "😀"
	r := runWith(t, strings.NewReader(text+"\n"), "--json")
	assert.False(t, strings.ContainsAny(r.out, odd), "%+q", r.out)
	assert.Contains(t, r.out, "😀", "what can be printed stays readable")
	lines := r.report(t).Malformed.Lines
	require.Len(t, lines, 1)
	assert.Equal(t, text, lines[0].Text)
}
