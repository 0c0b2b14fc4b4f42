package bus

import (
	"runtime"
	"sync/atomic"
)

// freePlaces is the number of a stage's free places. The same word counts the changes of that number, at no
// cost, so that who looks at all parts of a stage twice knows whether it has seen them as they were at one moment.
type freePlaces struct {
	borrowers atomic.Int32 // who is fetching places from siblings: those may be in no part's number
	word      atomic.Int64 // the places in its lowest placeBits, the changes above
}

const (
	placeBits = 40 // with a sign; far more than maxCapacity takes
	oneChange = 1 << placeBits
)

func placesIn(word int64) int64 { return word << (64 - placeBits) >> (64 - placeBits) }

// Load returns the number.
func (f *freePlaces) Load() int64 { return placesIn(f.word.Load()) }

// Add changes the number and returns the new one.
func (f *freePlaces) Add(n int64) int64 { return placesIn(f.word.Add(oneChange + n)) }

// take takes up to n places but leaves slack of them, or none if that makes fewer than least.
func (f *freePlaces) take(slack int64, least, n int) int {
	for {
		word := f.word.Load()
		k := min(int64(n), placesIn(word)-slack)
		if k < int64(least) {
			return 0
		}
		if f.word.CompareAndSwap(word, word+oneChange-k) {
			return int(k)
		}
	}
}

// borrowerSpins is how often settled looks before it takes a borrower to have lost its processor.
const borrowerSpins = 256

// settled returns the word when nobody borrows, or it has changed. A borrower waits for nothing, so
// the caller may hold any lock.
func (f *freePlaces) settled() int64 {
	if f.borrowers.Load() > 0 {
		for word, spins := f.word.Load(), 0; f.borrowers.Load() > 0 && f.word.Load() == word; spins++ {
			if spins >= borrowerSpins {
				runtime.Gosched()
			}
		}
	}
	return f.word.Load()
}
