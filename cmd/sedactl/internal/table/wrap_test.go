package table

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestWrap(t *testing.T) {
	t.Parallel()
	for text, want := range map[string][]string{
		"":              {""},
		"ab cd":         {"ab cd"},
		"ab cd e":       {"ab cd", "e"},
		"ab   cdé":      {"ab", "cdé"},
		"abcde  ":       {"abcde"},
		"a bcdéfghijkl": {"a", "bcdéf", "ghijk", "l"},
	} {
		var got []string
		for _, l := range Text(text).Wrap(5) {
			got = append(got, l.String())
		}
		assert.Equal(t, want, got)
	}
	styled := Line{{"a b", Bold}, {"c d", Red}}
	assert.Equal(t, []Line{{{"a", Bold}}, {{"b", Bold}, {"c", Red}}, {{"d", Red}}}, styled.Wrap(2))
	assert.Equal(t, []Line{styled}, styled.Wrap(0))
}
