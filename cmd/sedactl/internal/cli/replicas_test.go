package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune/api"
)

// runsAt returns the address of a program whose n-th request is answered by the run of that name, which is in all that it says.
func runsAt(t *testing.T, run func(n int64) string) string {
	t.Helper()
	var asked atomic.Int64
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := run(asked.Add(1) - 1)
		w.Header().Set("Content-Type", api.TypeJSON)
		w.Header().Set(api.HeaderStart, name)
		body := fmt.Sprintf(`{"why":%q}`, name)
		switch {
		case r.URL.Path == "/v1/stages":
			body = `{"stages":[{"name":"parse"},{"name":"store"}]}`
		case r.URL.Query().Get("after") == "0":
			body = `{"entries":[` + strings.Repeat(`{"seq":1},`, historyPage-1) + fmt.Sprintf(`{"seq":%d,"actor":%q}]}`, historyPage, name)
		case r.URL.Path == "/v1/history":
			body = fmt.Sprintf(`{"entries":[{"seq":%d,"actor":%q}]}`, historyPage+1, name)
		}
		_, _ = w.Write([]byte(body)) // the command misses it
	}))
	t.Cleanup(srv.Close)
	return srv.URL
}

// The changes or the loads of two replicas would look like those of one.
func TestWhatTakesSeveralReadsIsOfOneRun(t *testing.T) {
	t.Parallel()
	names := []string{"first", "second"}
	for _, command := range []string{"history", "advice"} {
		got := world{}.call(command, "--server", runsAt(t, func(n int64) string { return names[n%2] }))
		require.Zero(t, got.code, "%s: %s", command, got.errors)
		assert.Equal(t, [2]int{2, 0}, [2]int{strings.Count(got.out, "first"), strings.Count(got.out, "second")}, command)

		got = world{}.call(command, "--server", runsAt(t, func(n int64) string { return names[min(n, 1)] }))
		assert.Equal(t, ExitConflict, got.code, command)
		assert.Zero(t, len(got.out), command)
		assert.Equal(t, "sedactl: the program has restarted, or another replica answers\n", got.errors, command)
	}
}
