package homing

import "net/http"

var ParseHost, WithoutPort = parseHost, withoutPort

// WrapAPI lets a test observe the client's requests.
func WrapAPI(c *Client, wrap func(http.RoundTripper) http.RoundTripper) { c.api = wrap(c.api) }
