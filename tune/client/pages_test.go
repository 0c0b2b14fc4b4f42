package client_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune/client"
)

// Who asks for page after page would never end behind a cache that leaves the query out of its key.
func TestAPageOfTheHistoryThatDoesNotGoOnIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, _ := serve(t, inJSON(200, `{"entries":[{"seq":1},{"seq":2}],"latest":2}`), client.Config{})
		_, err := cl.History(t.Context(), 0, 2)
		require.NoError(t, err)
		_, err = cl.History(t.Context(), 2, 2)
		require.ErrorIs(t, err, client.ErrNotAPI)
	})
}
