package shedhttp

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync/atomic"

	"github.com/sedabus/seda/shedder"
)

// serverBuffer is the size of net/http's buffer for a connection. A write that fits stays there until a flush.
const serverBuffer = 4 << 10

// recorder is a ResponseWriter that sees the status, the end of the answer and a hijacking. It can do
// what the one below it can: see as.
type recorder struct {
	http.ResponseWriter

	request  *http.Request
	promise  shedder.Promise
	released atomic.Bool // the place was given back
	status   int         // written and read by the handler's goroutine; 0 is none yet
	written  int64       // bytes of the body; likewise
	answered bool        // the whole answer was sent while the client was there; likewise
}

// release gives the place back, once. Nothing is learnt from the request.
func (w *recorder) release() {
	if !w.released.Swap(true) {
		w.promise.Drop()
	}
}

// Unwrap is for http.ResponseController.
func (w *recorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteHeader notes the status.
func (w *recorder) WriteHeader(status int) {
	if w.status == 0 && (status >= 200 || status == http.StatusSwitchingProtocols) {
		w.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write notes that the status is 200 if none was set.
func (w *recorder) Write(b []byte) (int, error) {
	w.ok()
	n, err := w.ResponseWriter.Write(b)
	w.wrote(int64(n), err)
	return n, err
}

// ReadFrom keeps the quick way from files to connections.
func (w *recorder) ReadFrom(src io.Reader) (int64, error) {
	n, err := io.Copy(w.ResponseWriter, src)
	if n > 0 { // else the status is still open
		w.ok()
	}
	w.wrote(n, err)
	return n, err
}

func (w *recorder) wrote(n int64, err error) {
	w.written += n
	if err == nil && n > serverBuffer {
		w.sent()
	}
}

// sent is told that what was written is on its way. A client can tell that this is all
// if the answer has no body, or one of a declared length.
func (w *recorder) sent() {
	if w.answered || w.request.Context().Err() != nil {
		return
	}
	if w.request.Method == http.MethodHead || w.status == http.StatusNoContent || w.status == http.StatusNotModified {
		w.answered = true
	} else if length := w.Header().Get("Content-Length"); length != "" {
		n, err := strconv.ParseInt(length, 10, 64)
		w.answered = err == nil && n == w.written
	}
}

func (w *recorder) ok() {
	if w.status == 0 {
		w.status = http.StatusOK
	}
}

// flush and hijack are what the recorder passes on if it can.

func (w *recorder) flush() error {
	w.ok()
	err := http.NewResponseController(w.ResponseWriter).Flush()
	if err == nil {
		w.sent()
	}
	return err
}

func (w *recorder) hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, rw, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err == nil {
		w.release()
	}
	return conn, rw, err
}

// The methods under the names that others look for. These are as large as a
// pointer, so that it costs nothing to hand them on.
type (
	flusher  struct{ *recorder }
	hijacker struct{ *recorder }
	both     struct{ *recorder }

	// The writers of net/http for HTTP/2 and HTTP/1 have CloseNotify as well.
	notifyingFlusher struct{ flusher }
	notifyingBoth    struct{ both }
)

// Flush implements http.Flusher.
func (w flusher) Flush() { _ = w.flush() }

// FlushError is what http.ResponseController prefers.
func (w flusher) FlushError() error { return w.flush() }

// Hijack implements http.Hijacker.
func (w hijacker) Hijack() (net.Conn, *bufio.ReadWriter, error) { return w.hijack() }

// Flush implements http.Flusher.
func (w both) Flush() { _ = w.flush() }

// FlushError is what http.ResponseController prefers.
func (w both) FlushError() error { return w.flush() }

// Hijack implements http.Hijacker.
func (w both) Hijack() (net.Conn, *bufio.ReadWriter, error) { return w.hijack() }

// CloseNotify implements http.CloseNotifier.
func (w notifyingFlusher) CloseNotify() <-chan bool { return w.closeNotify() }

// CloseNotify implements http.CloseNotifier.
func (w notifyingBoth) CloseNotify() <-chan bool { return w.closeNotify() }

// closeNotifier is http.CloseNotifier, which is deprecated. But frameworks such as gin
// take it for granted where they stream, and panic without it.
type closeNotifier interface{ CloseNotify() <-chan bool }

func (w *recorder) closeNotify() <-chan bool {
	n, _ := find[closeNotifier](w.ResponseWriter) // as has seen it
	return n.CloseNotify()
}

// as returns w with the methods Flush, Hijack and, beside Flush, CloseNotify if what is
// below has them, and only then: handlers ask for them by type assertion, to find out.
func (w *recorder) as() http.ResponseWriter {
	flushes := below[http.Flusher](w.ResponseWriter) || below[interface{ FlushError() error }](w.ResponseWriter)
	hijacks := below[http.Hijacker](w.ResponseWriter)
	notifies := flushes && below[closeNotifier](w.ResponseWriter)
	switch {
	case notifies && hijacks:
		return notifyingBoth{both{w}}
	case notifies:
		return notifyingFlusher{flusher{w}}
	case flushes && hijacks:
		return both{w}
	case flushes:
		return flusher{w}
	case hijacks:
		return hijacker{w}
	default:
		return w
	}
}

// below tells whether w, or one that it wraps, is a T.
func below[T any](w http.ResponseWriter) bool {
	_, ok := find[T](w)
	return ok
}

// find returns the first of w and those that it wraps that is a T.
func find[T any](w http.ResponseWriter) (T, bool) {
	for {
		t, is := w.(T)
		if is {
			return t, true
		}
		u, ok := w.(interface{ Unwrap() http.ResponseWriter })
		if !ok {
			return t, false
		}
		w = u.Unwrap()
	}
}
