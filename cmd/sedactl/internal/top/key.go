package top

import "unicode/utf8"

// Key is a rune, or one of the keys below.
type Key rune

// Keys that are no characters.
const (
	Up Key = -1 - iota
	Down
	Left
	Right
	PageUp
	PageDown
	Home
	End
	Enter
	Escape
	Backspace
	Interrupt
)

// pasted is added to the characters of a pasted text.
const pasted Key = utf8.MaxRune + 1

const (
	esc        = "\x1b"
	pasteBegin = esc + "[200~"
	pasteEnd   = esc + "[201~"
	longest    = 32 // bytes of a sequence whose end is waited for
)

// Keyboard makes keys of what a terminal sends, and joins sequences that the reads have cut. Outside
// a paste, an ESC at the end of a read that is not full counts as the key Esc, whatever follows.
type Keyboard struct {
	begun   string // a sequence without its end
	taken   bool   // begun is an ESC that was taken for the key
	pasting bool
}

// Keys takes the bytes of one read; full says that it had no room for more. Sequences
// that are none of the keys above are left out.
func (b *Keyboard) Keys(read []byte, full bool) (keys []Key) {
	sent, taken := b.begun+string(read), b.taken
	b.begun, b.taken = "", false
	for ; sent != ""; taken = false {
		k, n := key(sent)
		if n == 0 {
			b.begun = sent
			break
		}
		text := sent[:n]
		if sent == esc { // the key, or the first byte of another
			b.begun, b.taken = esc, taken || !full && !b.pasting
			if b.taken && !taken {
				keys = append(keys, Escape)
			}
			break
		}
		sent = sent[n:]
		switch {
		case text == pasteBegin || text == pasteEnd:
			b.pasting = text == pasteBegin
		case k == 0, k == Escape && taken:
		case !b.pasting, k == Interrupt: // which is the way out of a paste that does not end
			keys = append(keys, k)
		case k > 0:
			keys = append(keys, pasted+k)
		}
	}
	return keys
}

// Keys by the letter that ends their sequence, and by the number before a ~. Terminals differ in
// what they send for Home and End.
var (
	lettered = map[byte]Key{'A': Up, 'B': Down, 'C': Right, 'D': Left, 'H': Home, 'F': End}
	numbered = map[string]Key{"1": Home, "7": Home, "4": End, "8": End, "5": PageUp, "6": PageDown}
)

// key returns the first key, or 0, and how many bytes it took: none if its end is still to come.
func key(sent string) (Key, int) {
	switch sent[0] {
	case 0x03, 0x04: // Ctrl-C, Ctrl-D
		return Interrupt, 1
	case '\r', '\n':
		return Enter, 1
	case 0x08, 0x7f:
		return Backspace, 1
	case 0x1b:
		return sequence(sent)
	}
	r, n := utf8.DecodeRuneInString(sent)
	if r < ' ' || r == utf8.RuneError {
		return 0, n
	}
	return Key(r), n
}

// sequence reads ESC, or what it introduces: ESC [ or ESC O, parameters, and a
// letter.
func sequence(sent string) (Key, int) {
	if len(sent) == 1 || sent[1] != '[' && sent[1] != 'O' {
		return Escape, 1
	}
	for i := 2; i < len(sent); i++ {
		switch c := sent[i]; {
		case c == '~':
			return numbered[sent[2:i]], i + 1
		case c >= '@' && c < '~':
			return lettered[c], i + 1
		case c < ' ' || i == longest: // it was none
			return 0, i
		}
	}
	return 0, 0
}
