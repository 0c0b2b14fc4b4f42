package tune

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

type kind uint8

const (
	integer kind = iota
	large        // an integer of more than 32 bits
	duration
	number
	text
)

// value is one setting's value; it can be compared.
type value struct {
	kind kind
	n    int64 // integer, duration
	f    float64
	s    string
}

// encode never fails: numbers from the bus are finite, and others become 0.
func (v value) encode() json.RawMessage {
	switch v.kind {
	case integer, large:
		return strconv.AppendInt(nil, v.n, 10)
	case duration:
		return strconv.AppendQuote(nil, time.Duration(v.n).String())
	case number:
		b, err := json.Marshal(finite(v.f))
		if err != nil {
			return json.RawMessage("0")
		}
		return b
	case text:
	}
	b, err := json.Marshal(v.s)
	if err != nil {
		return json.RawMessage(`""`)
	}
	return b
}

// size is what bounds are compared with; durations count in seconds.
func (v value) size() (float64, bool) {
	switch v.kind {
	case integer, large:
		return float64(v.n), true
	case duration:
		return time.Duration(v.n).Seconds(), true
	case number:
		return v.f, true
	case text:
	}
	return 0, false
}

func decode(k kind, raw json.RawMessage) (value, error) {
	v := value{kind: k}
	switch k {
	case integer, large:
		bits := 32
		if k == large {
			bits = 53 // every reader of JSON takes them
		}
		n, err := strconv.ParseInt(string(raw), 10, bits)
		if err != nil {
			return v, fmt.Errorf("must be an integer of at most %d bits", bits)
		}
		v.n = n
	case number:
		if err := json.Unmarshal(raw, &v.f); err != nil {
			return v, errors.New("must be a number")
		}
	case duration:
		var s string
		if err := json.Unmarshal(raw, &s); err != nil {
			return v, errors.New("must be a duration with its unit, such as \"1m30s\"")
		}
		d, err := time.ParseDuration(s)
		if err != nil {
			return v, errors.New("must be a duration with its unit, such as \"1m30s\"")
		}
		v.n = int64(d)
	case text:
		if err := json.Unmarshal(raw, &v.s); err != nil {
			return v, errors.New("must be a text")
		}
	}
	return v, nil
}

func finite(f float64) float64 {
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return 0
	}
	return f
}

// setting is one row of a table of settings of a configuration C.
type setting[C any] struct {
	name string
	unit string
	kind kind
	get  func(*C) value
	set  func(*C, value) error

	words []string // all values of an enum
	zero  string   // what 0 stands for, unless it is a number like others

	remark func(*C) string // says what the value alone does not, or nothing; may be nil
	absent func(*C) bool   // whether it is none now; may be nil
}

func (s setting[C]) zeroIs(text string) setting[C] {
	s.zero = text
	return s
}

func intOf[C any](name, unit string, at func(*C) *int) setting[C] {
	return setting[C]{
		name: name, unit: unit, kind: integer,
		get: func(c *C) value { return value{kind: integer, n: int64(*at(c))} },
		set: func(c *C, v value) error { *at(c) = int(v.n); return nil },
	}
}

func bytesOf[C any](name string, at func(*C) *int64) setting[C] {
	return setting[C]{
		name: name, unit: "bytes", kind: large,
		get: func(c *C) value { return value{kind: large, n: *at(c)} },
		set: func(c *C, v value) error { *at(c) = v.n; return nil },
	}
}

func durationOf[C any](name string, at func(*C) *time.Duration) setting[C] {
	return setting[C]{
		name: name, unit: "duration", kind: duration,
		get: func(c *C) value { return value{kind: duration, n: int64(*at(c))} },
		set: func(c *C, v value) error { *at(c) = time.Duration(v.n); return nil },
	}
}

func numberOf[C any](name, unit string, at func(*C) *float64) setting[C] {
	return setting[C]{
		name: name, unit: unit, kind: number,
		get: func(c *C) value { return value{kind: number, f: finite(*at(c))} },
		set: func(c *C, v value) error { *at(c) = v.f; return nil },
	}
}

// wordOf is a setting that takes one of the names of an enum.
func wordOf[C any, E interface {
	~uint8
	fmt.Stringer
}](name string, at func(*C) *E, all ...E) setting[C] {
	words := make([]string, len(all))
	for i, e := range all {
		words[i] = e.String()
	}
	return setting[C]{
		name: name, kind: text, words: words,
		get: func(c *C) value { return value{kind: text, s: (*at(c)).String()} },
		set: func(c *C, v value) error {
			i := slices.Index(words, v.s)
			if i < 0 {
				return errors.New("must be one of " + strings.Join(words, ", "))
			}
			*at(c) = all[i]
			return nil
		},
	}
}
