package main

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"

	"github.com/sedabus/seda/shedder/shedhttp"
)

// keys make the usual kinds of a server's key.
var keys = map[string]func() (crypto.Signer, error){
	"ecdsa":   func() (crypto.Signer, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) },
	"rsa4096": func() (crypto.Signer, error) { return rsa.GenerateKey(rand.Reader, 4096) },
	"rsa":     func() (crypto.Signer, error) { return rsa.GenerateKey(rand.Reader, 2048) },
}

// listen returns what the server accepts its connections from.
func (o *options) listen() (net.Listener, error) {
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err == nil && o.listener {
		l, err = shedhttp.NewListener(l, shedhttp.ListenerConfig{})
	}
	if err != nil || keys[o.key] == nil {
		return l, err
	}
	key, err := keys[o.key]()
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	var blank x509.Certificate
	der, err := x509.CreateCertificate(rand.Reader, &blank, &blank, key.Public(), key)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}), nil
}
