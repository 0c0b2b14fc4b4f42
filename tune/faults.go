package tune

import (
	"cmp"
	"errors"
	"net/http"
	"regexp"
	"strings"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/invalid"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune/api"
)

// fieldNames says what the fields of a configuration in Go are called in a request.
type fieldNames struct {
	byGo   map[string]string
	within string // what they are members of there, with a dot
}

// names are those of the settings: each is called after its field, some after a word for its group.
func (st *state) names() fieldNames {
	n := fieldNames{byGo: map[string]string{}, within: "settings."}
	for i := range st.r.len() {
		name, _, _ := st.r.row(i)
		words := strings.Split(name, "_")
		if first := words[0]; first == "retry" || first == "pull" || first == "letters" {
			words = words[1:]
		}
		for j, w := range words {
			words[j] = strings.ToUpper(w[:1]) + w[1:]
		}
		n.byGo[strings.Join(words, "")] = name
	}
	return n
}

func redriveNames() fieldNames {
	return fieldNames{byGo: map[string]string{"Delay": "delay", "Rate": "per_second", "MaxRedrives": "max_redrives", "Limit": "limit"}}
}

// refusal turns an error of the bus into a problem.
func (n fieldNames) refusal(err error) *api.Problem {
	var f fieldError
	switch {
	case errors.As(err, &f):
		return withFaults(http.StatusUnprocessableEntity, api.Invalid, f.Error(), []api.Fault{{Field: n.within + f.field, Value: clip(f.value), Bound: f.err.Error()}})
	case errors.Is(err, bus.ErrClosed):
		return problem(http.StatusServiceUnavailable, api.Closed, err.Error())
	case errors.Is(err, bus.ErrInvalid), errors.Is(err, shedder.ErrInvalid):
		return n.invalid(err)
	}
	return problem(http.StatusConflict, api.Conflict, err.Error())
}

// invalid tells of the faults in err by the names of the request.
func (n fieldNames) invalid(err error) *api.Problem {
	var faults []api.Fault
	var texts []string
	for _, f := range invalid.Faults(err) {
		name, ok := n.byGo[f.Field[strings.LastIndexByte(f.Field, '.')+1:]]
		if !ok {
			texts = append(texts, f.Error())
			continue
		}
		bound := goName.ReplaceAllStringFunc(f.Bound, n.word)
		faults = append(faults, api.Fault{Field: n.within + name, Value: clip(f.Value), Bound: bound})
		texts = append(texts, name+" is "+f.Value+": "+bound)
	}
	return withFaults(http.StatusUnprocessableEntity, api.Invalid, cmp.Or(strings.Join(texts, "; "), err.Error()), faults)
}

var goName = regexp.MustCompile(`\b[A-Z][A-Za-z]+\b`)

// word is what a request says for a field or constant that a bound speaks of.
func (n fieldNames) word(inGo string) string {
	switch inGo {
	case "AutoShards":
		return "automatic"
	case "CreditNone":
		return "none"
	}
	return cmp.Or(n.byGo[inGo], inGo)
}
