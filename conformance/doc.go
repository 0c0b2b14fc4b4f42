// Package conformance is the suite that every way of building a bus has to
// pass: the promises of package bus, one row each, checked through its public
// API alone.
//
//	func TestConformance(t *testing.T) {
//		conformance.Run(t, conformance.Kit{New: bustest.New})
//	}
//
// Rows run in virtual time inside testing/synctest bubbles, but for those that
// need real concurrency. None waits for a time to pass on a real clock, so a
// slow machine cannot make one fail; but a bus that hangs in one of those outside
// a bubble is ended only by the timeout of go test. With SEDA_LONG set in the
// environment these do ten to forty times the work.
//
// The tests of this package, not [Run], also run each row against a bus with one
// fault planted, to see that it can fail; the build tag faults turns that on.
//
// It imports testing and is for tests only.
package conformance
