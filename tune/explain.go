package tune

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
)

// explainBody says why a body could not be read into the struct that to points to, for somebody who knows JSON and not Go.
func explainBody(err error, to any, unused []string) string {
	hint := "; send an object with actor, reason and what you need of " + strings.Join(otherFields(to, unused), ", ")
	if wrong, ok := errors.AsType[*json.SemanticError](err); ok {
		if errors.Is(wrong, json.ErrUnknownName) {
			return fmt.Sprintf("there is no field %q%s", clip(wrong.JSONPointer.LastToken()), hint)
		}
		return explainType(wrong)
	}
	switch bad, syntactic := errors.AsType[*jsontext.SyntacticError](err); {
	case errors.Is(err, io.EOF):
		return "it is empty" + hint
	case !syntactic:
		return err.Error()
	case errors.Is(bad, io.ErrUnexpectedEOF):
		return "it ends in the middle of its JSON"
	case errors.Is(bad, jsontext.ErrDuplicateName):
		return fmt.Sprintf("the field %q stands there twice", clip(bad.JSONPointer.LastToken()))
	default:
		return fmt.Sprintf("it is not JSON at byte %d: %v", bad.ByteOffset+1, bad.Err)
	}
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

func explainType(wrong *json.SemanticError) string {
	wantedFor := map[reflect.Kind]string{
		reflect.String: "a text in quotes", reflect.Bool: "true or false", reflect.Float64: "a number",
		reflect.Int: "an integer", reflect.Uint64: "an integer of 0 or more",
	}
	givenAs := map[jsontext.Kind]string{
		jsontext.KindString: "a text", jsontext.KindTrue: "true or false", jsontext.KindFalse: "true or false",
		jsontext.KindNumber: "a number", jsontext.KindBeginArray: "an array", jsontext.KindBeginObject: "an object",
	}
	wanted, given := cmp.Or(wantedFor[wrong.GoType.Kind()], "an object"), givenAs[wrong.JSONKind]
	if wrong.JSONKind == jsontext.KindNumber && wrong.JSONValue != nil { // the kind is right
		wanted, given = wanted+" in its range", clip(string(wrong.JSONValue))
	}
	field := wrong.JSONPointer.LastToken()
	if slices.Contains([]string{"lease", "hold", "for", "delay"}, field) {
		wanted += ` (a duration with its unit, such as "1m30s")`
	}
	return fmt.Sprintf("%s must be %s, not %s", cmp.Or(field, "it"), wanted, given)
}
