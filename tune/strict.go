package tune

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/sedabus/seda/tune/api"
)

const maxDepth = 16

// decodeBody reads one JSON value without unknown or repeated fields. Its hints leave out the fields in unused.
func decodeBody(body []byte, to any, unused ...string) *api.Problem {
	err := unique(body)
	if err == nil {
		d := json.NewDecoder(bytes.NewReader(body))
		d.DisallowUnknownFields()
		err = d.Decode(to)
	}
	if err != nil {
		return problem(http.StatusBadRequest, api.Invalid, "the body is not what this operation takes: "+explainBody(err, body, to, unused))
	}
	return nil
}

// emptyDurations names those that are "" in a body that was decoded. That is a variable which was not set
// more often than not, and would make a change last that was meant to end.
func emptyDurations(body []byte) (faults []api.Fault) {
	var given map[string]json.RawMessage
	_ = json.Unmarshal(body, &given)
	for _, field := range []string{"for", "hold", "lease"} {
		if string(given[field]) == `""` {
			faults = append(faults, api.Fault{Field: field, Bound: "is empty: give a duration, or leave it out"})
		}
	}
	return faults
}

// unique checks that body is one value in which no object names a field twice.
func unique(body []byte) error {
	d := json.NewDecoder(bytes.NewReader(body))
	d.UseNumber() // one that is too large is refused where its field is known
	if err := uniqueValue(d, 0); err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errors.New("something follows the value")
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
		return errors.New("it is nested too deep")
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
				return fmt.Errorf("there is no field %q: names have only a to z, digits and _", clip(key))
			}
			if seen[key] {
				return fmt.Errorf("the field %q stands there twice", clip(key))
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
