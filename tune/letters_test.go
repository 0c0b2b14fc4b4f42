package tune_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func TestLettersShowNoPayload(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	s, _ := b.Lookup("parse")
	for range 3 { // no handler: letters at once
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: "s3cret", Headers: []bus.Header{{Name: "auth", Value: "s3cret"}}}))
	}
	w := do(a, "GET", "/v1/letters?limit=2", "")
	var page api.Letters
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &page))
	require.Len(t, page.Letters, 2)
	require.Equal(t, "string", page.Letters[0].Payload)
	require.NotContains(t, w.Body.String(), "s3cret")
	require.NotContains(t, do(a, "GET", "/v1/letters/"+page.Next, "").Body.String(), "s3cret")
	w = do(a, "GET", "/v1/letters?limit=2&after="+page.Next, "")
	page = api.Letters{}
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &page))
	require.Len(t, page.Letters, 1)
	require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { return nil }))
	require.JSONEq(t, `{"redriven":2,"refused":0,"purged":0}`, do(a, "POST", "/v1/letters/redrive", `{"actor":"a","reason":"r","limit":2}`).Body.String())
	require.JSONEq(t, `{"redriven":0,"refused":0,"purged":1}`, do(a, "POST", "/v1/letters/purge", `{"actor":"a","reason":"r","stage":"parse"}`).Body.String())
}

func TestOneLetterIsChosenByItsID(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	s, _ := b.Lookup("parse")
	for range 3 {
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
	}
	all := b.Letters().List(bus.LetterFilter{})
	one := func(i int) string {
		return `{"actor":"a","reason":"r","id":"` + strconv.FormatUint(all[i].ID, 10) + `"}`
	}
	require.JSONEq(t, `{"redriven":0,"refused":0,"purged":1}`, do(a, "POST", "/v1/letters/purge", one(1)).Body.String())
	require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { return nil }))
	require.JSONEq(t, `{"redriven":1,"refused":0,"purged":0}`, do(a, "POST", "/v1/letters/redrive", one(2)).Body.String())
	left := b.Letters().List(bus.LetterFilter{})
	require.Len(t, left, 1)
	require.Equal(t, all[0].ID, left[0].ID)
	for _, id := range []string{"x", "0", "-1"} {
		problemOf(t, do(a, "POST", "/v1/letters/purge", `{"actor":"a","reason":"r","id":"`+id+`"}`), 400, api.Invalid)
	}
	require.Equal(t, 1, b.Letters().Stats().Count)
}

func TestAnExactTextIsTheWholeErrorAndTheHistorySaysWhatWent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		require.NoError(t, s.Handle(func(_ context.Context, e *bus.Envelope) error { return bus.DeadLetter(e.Key) }))
		for _, why := range []string{"status 40", "status 404", "status 409"} {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: why}))
		}
		synctest.Wait()
		first := b.Letters().List(bus.LetterFilter{})[0].Error
		for i, c := range []struct{ which, detail string }{
			{`"exact":true`, `0 letters, error ""`},
			{`"exact":true,"stage":"parse","text":"` + first + `"`, `1 letter of stage parse, error "` + first + `"`},
			{`"letter_reason":"handler","text":"status 40"`, `2 letters, reason handler, error with "status 40"`},
		} {
			require.Equal(t, 200, do(a, "POST", "/v1/letters/purge", `{"actor":"a","reason":"r",`+c.which+`}`).Code)
			var h api.History
			require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/history", "").Body.Bytes(), &h))
			require.Equal(t, c.detail, h.Entries[i].Detail)
		}
		require.Zero(t, b.Letters().Stats().Count)
	})
}

func TestAPurgeStopsAtTheLetterThatWasSeenLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { return bus.DeadLetter("") }))
		for range 3 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		}
		synctest.Wait()
		var page api.Letters
		require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/letters", "").Body.Bytes(), &page))
		require.Contains(t, do(a, "GET", "/v1/stages", "").Body.String(), fmt.Sprintf(`"latest_letter":%d}`, page.Letters[2].Seq))
		body := fmt.Sprintf(`{"actor":"a","reason":"r","through":%d}`, page.Letters[1].Seq)
		require.Contains(t, do(a, "POST", "/v1/letters/purge", body).Body.String(), `"purged":2`)
		require.Equal(t, page.Letters[2].Seq, b.Letters().List(bus.LetterFilter{})[0].Seq)
	})
}

type order struct {
	Item string `json:"item"`
	Card string `json:"card"`
}

func TestContentIsShownToWhomTheEmbedderSays(t *testing.T) {
	b := newBus(t)
	s, _ := b.Lookup("parse")
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{
		Payload: order{"tea", "4111"}, Headers: []bus.Header{{Name: "auth", Value: "s3cret"}, {Name: "lang", Value: "en"}},
	}))
	id := strconv.FormatUint(b.Letters().List(bus.LetterFilter{})[0].ID, 10)
	path := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(path, []byte("0123456789abcdef"), 0o600))
	o := tune.Options{Tokens: []tune.Token{{Name: "ops", Path: path, Role: tune.Write}}}
	get := func(o tune.Options, what string) *api.Content {
		w := do(newAPI(t, b, o), "GET", what, "", "Authorization", "Bearer 0123456789abcdef")
		if w.Code != 200 {
			problemOf(t, w, 403, api.Forbidden)
			return nil
		}
		var c api.Content
		require.NoError(t, json.Unmarshal(w.Body.Bytes(), &c))
		return &c
	}
	content := "/v1/letters/" + id + "/content"
	require.Nil(t, get(o, content), "the role write is not enough")
	o.Payloads = []string{"ops"}
	hidden := &api.Content{ID: id, Type: "tune_test.order", Size: -1, Redacted: true}
	require.Equal(t, hidden, get(o, content))
	o.Reveal = func(l bus.Letter) (any, map[string]string) {
		v, _ := l.Envelope.Payload.(order)
		v.Card = "****"
		return v, map[string]string{"lang": "en"}
	}
	require.Equal(t, &api.Content{
		ID: id, Type: "tune_test.order", Size: -1, Redacted: true,
		Payload: json.RawMessage(`{"item":"tea","card":"****"}`), Headers: map[string]string{"lang": "en"},
	}, get(o, content))
	for name, f := range map[string]func(bus.Letter) (any, map[string]string){
		"panics":  func(bus.Letter) (any, map[string]string) { panic("boom") },
		"nothing": func(bus.Letter) (any, map[string]string) { return nil, nil },
		"no JSON": func(bus.Letter) (any, map[string]string) { return func() {}, nil },
		"huge":    func(bus.Letter) (any, map[string]string) { return make([]byte, 1<<20), nil },
	} {
		o.Reveal = f
		require.Equal(t, hidden, get(o, content), name)
	}
}

func TestRedriveWaitsAndSpreads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		var mu sync.Mutex
		var at []time.Duration
		start := time.Now()
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Retry.MaxAttempts = 1 }))
		require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error {
			mu.Lock()
			defer mu.Unlock()
			at = append(at, time.Since(start))
			return errors.New("still down")
		}))
		for range 3 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		}
		synctest.Wait()
		mu.Lock()
		at = nil
		mu.Unlock()
		redrive := func(more string) string {
			return do(a, "POST", "/v1/letters/redrive", `{"actor":"a","reason":"r"`+more+`}`).Body.String()
		}
		require.JSONEq(t, `{"redriven":3,"refused":0,"purged":0}`, redrive(`,"delay":"10s","per_second":2`))
		time.Sleep(time.Minute)
		mu.Lock()
		require.Equal(t, []time.Duration{10 * time.Second, 10500 * time.Millisecond, 11 * time.Second}, at)
		mu.Unlock()
		require.JSONEq(t, `{"redriven":0,"refused":0,"skipped":3,"purged":0}`, redrive(`,"max_redrives":1`))
		for _, bad := range []string{`"delay":"soon"`, `"delay":"-1s"`, `"per_second":-1`, `"max_redrives":-1`} {
			require.Contains(t, redrive(","+bad), `"reason":"invalid"`, bad)
		}
		require.Equal(t, 3, b.Letters().Stats().Count)
	})
}

func TestRedriveSaysWhoTheyAreThen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { return bus.DeadLetter("no") }))
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Meta: &bus.Meta{Idempotency: "k"}}))
		letter := func() bus.Letter {
			synctest.Wait()
			return b.Letters().List(bus.LetterFilter{})[0]
		}
		redrive := func(as string) string {
			return do(a, "POST", "/v1/letters/redrive", `{"actor":"a","reason":"r","as":"`+as+`"}`).Body.String()
		}
		for _, tc := range []struct {
			as, key string
			sameID  bool
		}{{"", "k", true}, {"keep-id", "k", true}, {"new-id", "k", false}, {"all-new", "", false}} {
			before := letter()
			require.JSONEq(t, `{"redriven":1,"refused":0,"purged":0}`, redrive(tc.as))
			after := letter()
			require.Equal(t, tc.sameID, after.ID == before.ID, tc.as)
			require.Equal(t, tc.key, after.Envelope.Meta.Idempotency, tc.as)
		}
		require.Contains(t, redrive("other"), "must be keep-id, new-id or all-new")
		var st bus.Stats
		b.ReadStats(&st)
		require.NoError(t, st.Check())
		require.EqualValues(t, 5, st.DeadLettered)
	})
}

func TestAPurgeRefusesWhatWouldNotNarrowIt(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	s, _ := b.Lookup("parse")
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
	for field, v := range map[string]string{"letter_reason": `"none"`, "max_redrives": "3", "delay": `"1h"`, "per_second": "5", "as": `"new-id"`} {
		p := problemOf(t, do(a, "POST", "/v1/letters/purge", `{"actor":"a","reason":"r","`+field+`":`+v+`}`), 400, api.Invalid)
		require.Equal(t, field, p.Faults[0].Field)
	}
	require.Equal(t, 1, b.Letters().Stats().Count)
}

// So it comes from a script whose variable is not set.
func TestAnEmptyFilterDoesNotChooseAllLetters(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	s, _ := b.Lookup("parse")
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
	for _, path := range []string{"/v1/letters/purge", "/v1/letters/redrive"} {
		for _, field := range []string{"id", "stage", "letter_reason", "text"} {
			for _, empty := range []string{`""`, "null"} {
				p := problemOf(t, do(a, "POST", path, `{"actor":"a","reason":"r","`+field+`": `+empty+` }`), 400, api.Invalid)
				require.Equal(t, field, p.Faults[0].Field)
			}
		}
	}
	require.Equal(t, 200, do(a, "POST", "/v1/letters/purge", `{"actor":"a","reason":"r","stage":"other","text":"","exact":true}`).Code)
	require.Equal(t, 1, b.Letters().Stats().Count)
}

// The latest_letter of a bus that has had none is 0.
func TestAThroughOfZeroDoesNotChooseAllLetters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		require.Contains(t, do(a, "GET", "/v1/bus", "").Body.String(), `"latest_letter":0`)
		s, _ := b.Lookup("parse")
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		synctest.Wait()
		for _, path := range []string{"/v1/letters/purge", "/v1/letters/redrive"} {
			for _, empty := range []string{"0", "null"} {
				p := problemOf(t, do(a, "POST", path, `{"actor":"a","reason":"r","through":`+empty+`}`), 400, api.Invalid)
				require.Equal(t, "through", p.Faults[0].Field)
			}
		}
		require.Equal(t, 1, b.Letters().Stats().Count)
	})
}

func TestAWriteRefusesAQueryThatItWouldIgnore(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	s, _ := b.Lookup("parse")
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
	problemOf(t, do(a, "POST", "/v1/letters/purge?stage=other", `{"actor":"a","reason":"r"}`), 400, api.Invalid)
	require.Equal(t, 1, b.Letters().Stats().Count)
	problemOf(t, do(a, "PATCH", "/v1/bus?dry_run=true", `{"actor":"a","reason":"r","settings":{"max_handlers":3}}`), 400, api.Invalid)
	require.Zero(t, b.Config().MaxHandlers)
}

func TestARedriveThatIsRefusedSaysWhyAndIsInTheHistory(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	s, _ := b.Lookup("parse")
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
	require.NoError(t, b.Close())
	id := fetch[api.Letters](t, a, "/v1/letters").Letters[0].ID
	var done api.LettersDone
	require.NoError(t, json.Unmarshal(do(a, "POST", "/v1/letters/redrive", `{"actor":"a","reason":"r","id":"`+id+`"}`).Body.Bytes(), &done))
	require.Equal(t, 1, done.Refused)
	require.Contains(t, done.Error, "closed")
	require.Equal(t, []string{"a redrive letters/" + id + ": r"}, story(t, a))
}

func TestAReasonThatIsNoneIsAnsweredWithThoseThatThereAre(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	p := problemOf(t, do(a, "GET", "/v1/letters?letter_reason=attempt", ""), 400, api.Invalid)
	require.Regexp(t, `^must be one of invalid, .*, attempts, .*, shutdown$`, p.Faults[0].Bound)
}

// An error may quote a payload, or a text that was cut within a character.
func TestAnErrorThatIsNotUTF8IsChosenAsItIsListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		require.NoError(t, s.Handle(func(_ context.Context, e *bus.Envelope) error { return bus.DeadLetter(e.Key) }))
		for _, why := range []string{"price 5 \xe2\x82", "name M\xc3", "name M\xc3\xbc"} {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: why}))
		}
		synctest.Wait()
		var page api.Letters
		require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/letters", "").Body.Bytes(), &page))
		for _, filter := range []string{`"exact":true,"text":"` + page.Letters[0].Error + `"`, `"text":"M\ufffd"`} {
			require.JSONEq(t, `{"redriven":0,"refused":0,"purged":1}`, do(a, "POST", "/v1/letters/purge", `{"actor":"a","reason":"r",`+filter+`}`).Body.String(), filter)
		}
		require.Equal(t, 1, b.Letters().Stats().Count)
	})
}
