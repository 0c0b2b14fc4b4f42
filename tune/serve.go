package tune

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/socket"
)

// Listen says where [Serve] listens. The zero value is 127.0.0.1:7030.
type Listen struct {
	// Network is "tcp" (default) or "unix". Protect a socket with the permissions of its
	// directory, or with Options.Users and Options.Groups.
	Network string
	// Address is host:port, or the path of the socket. An address that is not loopback needs
	// Options.Tokens or Options.Certs. A socket left behind by a killed program is replaced.
	Address string
	// TLS turns on https. It is copied. For Options.Certs, set ClientAuth to
	// tls.RequireAndVerifyClientCert, or to tls.VerifyClientCertIfGiven if some clients have only
	// a token; a certificate that is not verified has no role. Set ClientCAs too: without it,
	// every authority that the system trusts can issue a certificate that has a role.
	TLS *tls.Config
}

const (
	defaultAddress = "127.0.0.1:7030"
	headerTimeout  = 5 * time.Second
	requestTimeout = 15 * time.Second // streams of events set their own
	idleTimeout    = time.Minute
	maxHeader      = 16 << 10
	stopTimeout    = 5 * time.Second
)

// Serve is [New], [API.Serve] and [API.Close] in one.
func Serve(ctx context.Context, b *bus.Bus, l Listen, o Options, ready func(net.Addr)) error {
	a, err := New(b, o)
	if err != nil {
		return err
	}
	defer a.Close()
	return a.Serve(ctx, l, ready)
}

// Serve serves the API until ctx ends. If ready is not nil, it is called with the address once
// the server listens, and no request is answered until it has returned. Serve returns nil after
// an orderly end, and an error that matches [ErrInvalid] if the address is malformed or not
// safe to serve on, or if none of the credentials in Options could admit a client there.
//
// When ctx ends, all event streams of the API end, and requests in progress get five seconds to
// finish. After that [Options].Audit gets five seconds to catch up.
//
// An API can be served at several addresses at once, such as a unix socket and a port, until
// the first of these calls ends.
func (a *API) Serve(ctx context.Context, l Listen, ready func(net.Addr)) error {
	if ctx == nil {
		return fmt.Errorf("%w: the context is nil", ErrInvalid)
	}
	ln, err := l.open(ctx, &a.opt)
	if err != nil {
		return err
	}
	defer ln.Close()        //nolint:errcheck // net/http has done so, if it got as far as serving
	secure := l.TLS.Clone() // net/http writes to it
	if ready != nil {
		ready(ln.Addr())
	}
	return a.serve(ctx, ln, secure)
}

func (a *API) serve(ctx context.Context, ln net.Listener, secure *tls.Config) error {
	srv := &http.Server{
		Handler: a, TLSConfig: secure, MaxHeaderBytes: maxHeader, ConnContext: PeerContext,
		ReadHeaderTimeout: headerTimeout, ReadTimeout: requestTimeout, WriteTimeout: requestTimeout, IdleTimeout: idleTimeout,
		// The deadline of a stream only sends a reset, which waits behind what the reader does not take.
		HTTP2: &http.HTTP2Config{WriteByteTimeout: stallTimeout},
	}
	defer a.auditor.flush() // the program may end next
	srv.RegisterOnShutdown(a.hub.close)
	stopped := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(stopped)
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
		defer cancel()
		if srv.Shutdown(end) != nil {
			_ = srv.Close()
		}
	})
	var err error
	if secure != nil {
		err = srv.ServeTLS(ln, "", "")
	} else {
		err = srv.Serve(ln)
	}
	if !stop() {
		<-stopped // Serve returns when the shutdown begins
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// open listens, unless everybody on a network could then write or read.
func (l *Listen) open(ctx context.Context, o *Options) (net.Listener, error) {
	network := l.Network
	if network == "" {
		network = "tcp"
	}
	if network != "tcp" && network != "unix" {
		return nil, fmt.Errorf("%w: Listen.Network is %q: must be tcp or unix", ErrInvalid, network)
	}
	if len(o.Users)+len(o.Groups) > 0 && len(o.Tokens)+len(o.Certs) == 0 && network != "unix" {
		return nil, fmt.Errorf("%w: Listen.Network is %q: Options.Users and Options.Groups alone need a unix socket", ErrInvalid, network)
	}
	if !certified(l.TLS) {
		return nil, fmt.Errorf("%w: Listen.TLS has no certificate: needs Certificates, GetCertificate or GetConfigForClient", ErrInvalid)
	}
	if l.shutsOutCerts(o) {
		return nil, fmt.Errorf("%w: Listen.TLS verifies no client's certificate: "+
			"Options.Certs alone need its ClientCAs, and the ClientAuth tls.RequireAndVerifyClientCert", ErrInvalid)
	}
	address, err := l.address()
	if err != nil {
		return nil, err
	}
	ln, err := socket.Listen(ctx, network, address)
	if err != nil {
		return nil, err
	}
	tcp, ok := ln.Addr().(*net.TCPAddr)
	if ok && !tcp.IP.IsLoopback() && len(o.Tokens)+len(o.Certs) == 0 {
		_ = ln.Close()
		return nil, fmt.Errorf("%w: Listen.Address is %q: an address that is not loopback needs Options.Tokens or Options.Certs", ErrInvalid, address)
	}
	return ln, nil
}

// shutsOutCerts says that only certificates could admit anybody here, and that none would be verified.
func (l *Listen) shutsOutCerts(o *Options) bool {
	if len(o.Certs) == 0 || len(o.Tokens) > 0 || l.Network == "unix" && len(o.Users)+len(o.Groups) > 0 {
		return false
	}
	return l.TLS == nil || l.TLS.ClientAuth < tls.VerifyClientCertIfGiven && l.TLS.GetConfigForClient == nil
}

// certified says that c has a certificate to show, or that there is no TLS.
func certified(c *tls.Config) bool {
	return c == nil || len(c.Certificates) > 0 || c.GetCertificate != nil || c.GetConfigForClient != nil
}

// address returns the Address or its default, if that has the form that the Network needs.
func (l *Listen) address() (string, error) {
	if l.Network == "unix" {
		if l.Address == "" {
			return "", fmt.Errorf("%w: Listen.Address is empty: must be the path of the socket", ErrInvalid)
		}
		return l.Address, nil
	}
	address := cmp.Or(l.Address, defaultAddress)
	if _, _, err := net.SplitHostPort(address); err != nil || strings.Contains(address, "/") {
		return "", fmt.Errorf(`%w: Listen.Address is %q: must be host:port, or with the Network "unix" a bare path`, ErrInvalid, address)
	}
	return address, nil
}
