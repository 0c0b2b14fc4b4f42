package tune

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/sedabus/seda/tune/api"
)

const maxDepth = 16

// anyEncoding reads what is not UTF-8 as U+FFFD: a reason that was typed in another encoding must not stop a kill switch.
func anyEncoding() json.Options { return jsontext.AllowInvalidUTF8(true) }

// decodeBody reads one JSON value without unknown or repeated fields. Its hints leave out the fields in unused.
func decodeBody(body []byte, to any, unused ...string) *api.Problem {
	err := checkForm(body)
	if err == nil {
		err = json.Unmarshal(body, to, json.RejectUnknownMembers(true), anyEncoding())
	}
	if err != nil {
		return problem(http.StatusBadRequest, api.Invalid, "the body is not what this operation takes: "+explainBody(err, to, unused))
	}
	return nil
}

// emptyDurations names those that are "" in a body that was decoded. That is a variable which was not set
// more often than not, and would make a change last that was meant to end.
func emptyDurations(body []byte) (faults []api.Fault) {
	var given map[string]jsontext.Value
	_ = json.Unmarshal(body, &given, anyEncoding())
	for _, field := range []string{"for", "hold", "lease"} {
		if string(given[field]) == `""` {
			faults = append(faults, api.Fault{Field: field, Bound: "is empty: give a duration, or leave it out"})
		}
	}
	return faults
}

// checkForm checks that body is one flat enough value with plain names. It returns [io.EOF] if there is none.
func checkForm(body []byte) error {
	d := jsontext.NewDecoder(bytes.NewReader(body), anyEncoding())
	for begun := false; !begun || d.StackDepth() > 0; begun = true {
		t, err := d.ReadToken()
		if err != nil {
			return err
		}
		if d.StackDepth() > maxDepth {
			return errors.New("it is nested too deep")
		}
		in, read := d.StackIndex(d.StackDepth())
		if isName := in == jsontext.KindBeginObject && read%2 == 1; isName && strings.ContainsFunc(t.String(), foreign) {
			return fmt.Errorf("there is no field %q: names have only a to z, digits and _", clip(t.String()))
		}
	}
	if _, err := d.ReadToken(); !errors.Is(err, io.EOF) {
		return errors.New("something follows the value")
	}
	return nil
}

// foreign says that no name of a field or a setting has r.
func foreign(r rune) bool {
	return r != '_' && (r < 'a' || r > 'z') && (r < '0' || r > '9')
}
