package cli

import (
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/client"
)

// A stage may be called as the words by which resources are told apart.
func TestCompletionOffersEachResourceOnce(t *testing.T) {
	t.Parallel()
	b := bustest.New(t, bus.Config{})
	bustest.Stage(t, b, "bus", bus.StageConfig{}, nil)
	bustest.Stage(t, b, "stages", bus.StageConfig{}, nil)
	bustest.Start(t, b)
	defer bustest.Drain(t, b)
	a, err := tune.New(b, tune.Options{Open: true})
	require.NoError(t, err)
	defer a.Close()
	srv := httptest.NewServer(a)
	defer srv.Close()
	want := []string{"bus", "stages/bus", "bus/credit", "bus/shedder", "stages", "stages/stages/credit", "stages/stages/shedder"}
	c, err := client.New(client.Config{Server: srv.URL})
	require.NoError(t, err)
	defer c.Close()
	require.Equal(t, want, resourceNames(t.Context(), c))
}
