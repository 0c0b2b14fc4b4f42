package table

import "slices"

// Wrap breaks l into lines of at most width columns: at blanks, which it leaves out, and within
// words that are wider than that. It returns one line at least, and just l if width is below 1.
func (l Line) Wrap(width int) []Line {
	var lines []Line
	for width > 0 && l.Width() > width {
		text := l.runes()
		end := width
		for end > 0 && (text[end] != ' ' || text[end-1] == ' ') {
			end--
		}
		if end == 0 {
			end = width
		}
		lines = append(lines, l.part(0, end))
		next := slices.IndexFunc(text[end:], func(r rune) bool { return r != ' ' })
		if next < 0 {
			return lines
		}
		l = l.part(end+next, len(text))
	}
	return append(lines, l)
}

func (l Line) runes() (all []rune) {
	for _, s := range l {
		all = append(all, []rune(s.Text)...)
	}
	return all
}

// part returns the columns in [from, to), with their styles.
func (l Line) part(from, to int) (part Line) {
	for _, s := range l {
		text := []rune(s.Text)
		if lo, hi := max(from, 0), min(to, len(text)); lo < hi {
			part = append(part, Span{string(text[lo:hi]), s.Style})
		}
		from, to = from-len(text), to-len(text)
	}
	return part
}
