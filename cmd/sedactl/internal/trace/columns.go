package trace

import (
	"encoding/csv"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode"
)

const wanted = "the columns TIMESTAMP and GeneratedTokens"

// columns says where a file has what of a row counts. Others are passed over.
type columns struct {
	comma      rune
	at, tokens int
}

// findColumns reads a header, whatever separates its names and how they are spelled,
// and returns nil if it is none.
func findColumns(header string) *columns {
	for _, comma := range ",;\t" {
		c := columns{comma: comma, at: -1, tokens: -1}
		for i, name := range c.split(header) {
			switch plain(name) {
			case "timestamp":
				c.at = i
			case "generatedtokens":
				c.tokens = i
			}
		}
		if c.at >= 0 && c.tokens >= 0 {
			return &c
		}
	}
	return nil
}

// plain is a name as small letters and nothing else.
func plain(name string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsLetter(r) {
			return -1
		}
		return unicode.ToLower(r)
	}, name)
}

func (c *columns) split(line string) []string {
	if !strings.Contains(line, `"`) {
		return strings.Split(line, string(c.comma))
	}
	r := csv.NewReader(strings.NewReader(line))
	r.Comma, r.LazyQuotes = c.comma, true
	r.TrimLeadingSpace = c.comma != '\t' // or it takes an empty column for space
	fields, err := r.Read()
	if err != nil {
		return []string{line}
	}
	return fields
}

// parse returns the row of a line, or why there is none.
func (c *columns) parse(line string) (row Row, fault string) {
	f := c.split(line)
	if need := max(c.at, c.tokens) + 1; len(f) < need {
		return Row{}, fmt.Sprintf("%d fields, want %d at least", len(f), need)
	}
	if row.At, fault = parseTime(strings.TrimSpace(f[c.at])); fault != "" {
		return Row{}, fault
	}
	row.Generated, fault = parseTokens(strings.TrimSpace(f[c.tokens]))
	return row, fault
}

// parseTime accepts any number of digits behind the decimal point, and none.
func parseTime(s string) (at time.Time, fault string) {
	for _, layout := range []string{time.DateTime, "2006-01-02 15:04:05Z07:00", "2006-01-02T15:04:05", time.RFC3339} {
		if at, err := time.Parse(layout, s); err == nil {
			return at.UTC(), ""
		}
	}
	return at, "TIMESTAMP " + quote(s) + " is not of the form " + time.DateTime + ".0000000, with or without a zone"
}

func parseTokens(s string) (n int, fault string) {
	v, err := strconv.ParseFloat(s, 64) // spreadsheets write 10 as 10.0
	if err != nil || v != math.Trunc(v) || v < 0 || v > MaxTokens {
		return 0, fmt.Sprintf("GeneratedTokens %s is not a whole number from 0 to %d", quote(s), MaxTokens)
	}
	return int(v), ""
}
