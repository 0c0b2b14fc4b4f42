package cli

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/tune/api"
)

func TestTheWayToASubscriberThatHasLeftIsCountedButNotDrawn(t *testing.T) {
	t.Parallel()
	server := answering(t, api.TypeJSON, `{"edges":[{"from":"news","to":"news.mail","hops":7,"kind":"copy","unsubscribed":true}]}`)
	assert.Regexp(t, `news.mail .* 7 +copy, unsubscribed`, world{}.call("graph", "--server", server).out)
	assert.Equal(t, "flowchart LR\n", world{}.call("graph", "-o", "mermaid", "--server", server).out)
	assert.Equal(t, "digraph bus {\n  rankdir=LR;\n  node [shape=box];\n}\n", world{}.call("graph", "-o", "dot", "--server", server).out)
}
