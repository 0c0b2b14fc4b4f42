package tune

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
)

// explainBody says why body could not be read into the struct that to points to, for somebody who knows JSON and not Go.
func explainBody(err error, body []byte, to any, unused []string) string {
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return explainType(wrong)
	}
	var why string
	switch name, unknown := strings.CutPrefix(err.Error(), "json: unknown field "); { // that error has no type
	case len(bytes.TrimSpace(body)) == 0:
		why = "it is empty"
	case cutShort(body):
		return "it ends in the middle of its JSON"
	case unknown:
		why = "there is no field " + clip(name)
	default:
		// The offset in an error of a Decoder's Token is not that in the body.
		if bad, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(body, new(json.RawMessage))); ok {
			return fmt.Sprintf("it is not JSON at byte %d: %v", bad.Offset, bad)
		}
		return err.Error()
	}
	return why + "; send an object with actor, reason and what you need of " + strings.Join(otherFields(to, unused), ", ")
}

// cutShort says that body is the beginning of a JSON value. What a Decoder's Token makes of that depends on the version of Go.
func cutShort(body []byte) bool {
	return errors.Is(json.NewDecoder(bytes.NewReader(body)).Decode(new(json.RawMessage)), io.ErrUnexpectedEOF)
}

// otherFields lists the fields of the struct that to points to, but for the two that every write has and the unused.
func otherFields(to any, unused []string) (names []string) {
	for f := range reflect.TypeOf(to).Elem().Fields() {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "actor" && name != "reason" && !slices.Contains(unused, name) {
			names = append(names, name)
		}
	}
	return names
}

func explainType(wrong *json.UnmarshalTypeError) string {
	wantedFor := map[reflect.Kind]string{
		reflect.String: "a text in quotes", reflect.Bool: "true or false", reflect.Float64: "a number",
		reflect.Int: "an integer", reflect.Uint64: "an integer of 0 or more",
	}
	givenAs := map[string]string{
		"string": "a text", "bool": "true or false", "number": "a number", "array": "an array", "object": "an object",
	}
	wanted, given := cmp.Or(wantedFor[wrong.Type.Kind()], "an object"), givenAs[wrong.Value]
	if number, ok := strings.CutPrefix(wrong.Value, "number "); ok {
		wanted, given = wanted+" in its range", clip(number)
	}
	if slices.Contains([]string{"lease", "hold", "for", "delay"}, wrong.Field) {
		wanted += ` (a duration with its unit, such as "1m30s")`
	}
	return fmt.Sprintf("%s must be %s, not %s", cmp.Or(wrong.Field, "it"), wanted, cmp.Or(given, wrong.Value))
}
