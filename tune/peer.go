package tune

import (
	"context"
	"net"
	"strconv"
	"strings"
)

// peer is who is at the other end of a unix socket, as the system says.
type peer struct{ uid, gid uint32 }

type peerKey struct{}

// PeerContext returns a context that records which user opened c, if c is a unix socket.
// [Serve] does this itself. If you set Options.Users or Options.Groups and run your own server,
// set http.Server.ConnContext to PeerContext.
func PeerContext(ctx context.Context, c net.Conn) context.Context {
	if secure, ok := c.(interface{ NetConn() net.Conn }); ok {
		c = secure.NetConn()
	}
	u, ok := c.(*net.UnixConn)
	if !ok {
		return ctx
	}
	p, err := peerOf(u)
	if err != nil {
		return ctx // who is not known has no role
	}
	return context.WithValue(ctx, peerKey{}, p)
}

// ofPeer returns the higher of the roles of the peer's user and group.
func (a *API) ofPeer(ctx context.Context) (id identity) {
	p, ok := ctx.Value(peerKey{}).(peer)
	if !ok {
		return id
	}
	role := max(a.opt.Users[p.uid], a.opt.Groups[p.gid])
	if role == None {
		return id
	}
	return identity{name: userName(p.uid), role: role}
}

const userPrefix = "uid:"

func userName(uid uint32) string { return userPrefix + strconv.FormatUint(uint64(uid), 10) }

// isUserName says whether some user of a socket has that name.
func isUserName(name string) bool {
	uid, err := strconv.ParseUint(strings.TrimPrefix(name, userPrefix), 10, 32)
	return err == nil && name == userName(uint32(uid))
}
