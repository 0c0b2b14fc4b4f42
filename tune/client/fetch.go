package client

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
)

// Fetch writes the response for another path of the same server to w, such as profiles or
// metrics that a program serves next to the API. path begins with a slash and may have a query;
// the API's prefix is not added. The request is sent once. It has the token unless path is outside
// that prefix, where a proxy may lead it to another program. Once there is a connection, only ctx
// limits the time.
func (c *Client) Fetch(ctx context.Context, path string, w io.Writer) error {
	at, err := url.Parse(path)
	if err != nil || at.IsAbs() || at.Host != "" || at.Path == "" || at.Path[0] != '/' {
		return fmt.Errorf("%w: %q is no path on a server", ErrInvalid, path)
	}
	u := *c.base
	u.Path, u.RawQuery = at.Path, at.RawQuery
	res, err := c.sendTo(ctx, http.MethodGet, &u, http.Header{}, nil)
	if err != nil {
		return err
	}
	defer res.Body.Close() //nolint:errcheck // it was only read
	if res.StatusCode != http.StatusOK {
		text := fmt.Sprintf("client: %s answers %s for %s", c.Server(), res.Status, at.Path)
		if res.StatusCode == http.StatusUnauthorized && !c.belowPrefix(&u) {
			text += "; no token is sent outside " + c.base.Path
		}
		return fetchError(text)
	}
	if _, err := io.Copy(w, res.Body); err != nil {
		return c.unreachable(ctx, err)
	}
	return nil
}

// fetchError matches ErrNotAPI without its words: the server may well be one, with nothing beside it.
type fetchError string

func (e fetchError) Error() string { return string(e) }
func (fetchError) Unwrap() error   { return ErrNotAPI }
