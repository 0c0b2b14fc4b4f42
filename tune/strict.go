package tune

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/sedabus/seda/tune/api"
)

const maxDepth = 16

// decodeBody reads one JSON value without unknown or repeated fields.
func decodeBody(body []byte, to any) *api.Problem {
	err := unique(body)
	if err == nil {
		d := json.NewDecoder(bytes.NewReader(body))
		d.DisallowUnknownFields()
		err = d.Decode(to)
	}
	if err != nil {
		return problem(http.StatusBadRequest, api.Invalid, "the body is not what this operation takes: "+inWordsOfJSON(err))
	}
	return nil
}

// inWordsOfJSON tells of a value of the wrong type without the names of Go's types.
func inWordsOfJSON(err error) string {
	wrong, ok := errors.AsType[*json.UnmarshalTypeError](err)
	if !ok {
		return err.Error()
	}
	wanted, given := cmp.Or(wantedFor[wrong.Type.Kind()], "an object"), givenAs[wrong.Value]
	if number, ok := strings.CutPrefix(wrong.Value, "number "); ok {
		wanted, given = wanted+" in its range", clip(number)
	}
	if slices.Contains(durationFields, wrong.Field) {
		wanted += ` (a duration with its unit, such as "1m30s")`
	}
	return fmt.Sprintf("%s must be %s, not %s", cmp.Or(wrong.Field, "it"), wanted, cmp.Or(given, wrong.Value))
}

var (
	wantedFor = map[reflect.Kind]string{
		reflect.String: "a text in quotes", reflect.Bool: "true or false", reflect.Float64: "a number",
		reflect.Int: "an integer", reflect.Uint64: "an integer of 0 or more",
	}
	givenAs = map[string]string{
		"string": "a text", "bool": "true or false", "number": "a number", "array": "an array", "object": "an object",
	}
	durationFields = []string{"lease", "hold", "for", "delay"}
)

var errBody = errors.New("body")

// unique checks that body is one value in which no object names a field twice.
func unique(body []byte) error {
	d := json.NewDecoder(bytes.NewReader(body))
	d.UseNumber() // one that is too large is refused where its field is known
	if err := uniqueValue(d, 0); err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: something follows the value", errBody)
	}
	return nil
}

// foreign says that no name has r. The decoder takes "Settings" for "settings", which
// who looked at the request before may not have done.
func foreign(r rune) bool {
	return r != '_' && (r < 'a' || r > 'z') && (r < '0' || r > '9')
}

func uniqueValue(d *json.Decoder, depth int) error {
	t, err := d.Token()
	if err != nil {
		return err
	}
	open, ok := t.(json.Delim)
	if !ok {
		return nil
	}
	if depth == maxDepth {
		return fmt.Errorf("%w: nested too deep", errBody)
	}
	seen := map[string]bool{}
	for d.More() {
		if open == '{' {
			name, err := d.Token()
			if err != nil {
				return err
			}
			key, _ := name.(string)
			if strings.ContainsFunc(key, foreign) {
				return fmt.Errorf("%w: there is no field %q: names have only a to z, digits and _", errBody, clip(key))
			}
			if seen[key] {
				return fmt.Errorf("%w: the field %q stands there twice", errBody, clip(key))
			}
			seen[key] = true
		}
		if err := uniqueValue(d, depth+1); err != nil {
			return err
		}
	}
	_, err = d.Token()
	return err
}
