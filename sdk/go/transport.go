package homing

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

const (
	zone = ".agent.internal"
	// baseHeader tells the serving daemon how a URL was written, so that an A2A card leads back to
	// the agent. Without it, the daemon takes http:// and the host.
	baseHeader = "Homing-Base"
)

var streamNetworks = []string{"tcp", "tcp4", "tcp6", "homing", ""}

// httpClientKey marks the context of a connection whose requests the daemon may route.
type httpClientKey struct{}

// Transport returns a new HTTP transport that reaches agents, and no other hosts:
//
//	http://PEER.agent.internal/path          the service "http"
//	http://PEER.agent.internal:8080/path     the service "8080"
//	http://SERVICE.PEER.agent.internal/path
//	http://SERVICE.TAG[.FLEET].tag.agent.internal/path    any member with that tag
//	agent://PEER/SERVICE/path
//	http://[ADDRESS]:8080/path
//
// PEER can be NAME.FLEET, which takes precedence over SERVICE.PEER.
// The scheme https means the same as http, because the tunnel is encrypted and authenticated.
// When a name passes to another agent, pooled connections follow it.
// Each request to a tag goes to a newly chosen member, unless it belongs to a session or task.
func (c *Client) Transport() *http.Transport {
	known := &holders{client: c, hosts: map[string]*holder{}}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		peer, conn, err := c.dialHost(context.WithValue(ctx, httpClientKey{}, true), network, address)
		if err == nil && !strings.HasPrefix(peer, tagPrefix) {
			known.add((&url.URL{Host: address}).Hostname(), peer, conn.(*Conn))
		}
		return conn, err
	}
	transport := &http.Transport{
		DialContext:         dial,
		DialTLSContext:      dial,
		IdleConnTimeout:     idleTimeout,
		MaxIdleConnsPerHost: idleConnectionsMax,
	}
	// This is the only hook that runs before a request takes a connection from the pool.
	transport.Proxy = func(request *http.Request) (*url.URL, error) {
		if known.hasStale(request.Context(), request.URL.Hostname()) {
			transport.CloseIdleConnections()
		}
		// Registering https like agent would disable HTTP/2, so this has to change the caller's own
		// request. It does so only for a card, since other requests may be shared by goroutines.
		if request.URL.Scheme == "https" && strings.Contains(request.URL.Path, "/.well-known/") {
			setBase(request, "https://"+request.URL.Host)
		}
		return nil, nil
	}
	transport.RegisterProtocol("agent", agentScheme{transport})
	return transport
}

// DialContext is [Client.Dial] with the signature of [net.Dialer.DialContext], for database drivers
// and other libraries. The address is a host and port as in the URLs of [Client.Transport].
func (c *Client) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	_, conn, err := c.dialHost(ctx, network, address)
	return conn, err
}

// dialHost also returns the peer that the address names.
func (c *Client) dialHost(ctx context.Context, network, address string) (string, net.Conn, error) {
	// Changing the host to lower case would replace invalid bytes.
	if err := checkText(address); err != nil {
		return "", nil, invalidRequest(err)
	}

	var err error
	peer, service := parseHost(address, func(name string) (isFleet bool) {
		isFleet, err = c.isFleet(ctx, name)
		return isFleet
	})
	if err != nil {
		return "", nil, err
	}
	if peer == "" || !slices.Contains(streamNetworks, network) {
		message := fmt.Sprintf("%s %q is not an agent's service", network, address)
		return "", nil, newError(ErrUsage, message, "", "use tcp with PEER"+zone+":PORT or SERVICE.PEER"+zone)
	}
	conn, err := c.Dial(ctx, peer, service)
	return peer, conn, err
}

// parseHost follows docs/reference/gateway.md. The peer is empty if the host is not an agent.
func parseHost(address string, isFleet func(string) bool) (peer, service string) {
	parsed := url.URL{Host: strings.ToLower(address)}
	host, service := strings.TrimSuffix(parsed.Hostname(), "."), parsed.Port()
	if service == "" || service == "80" || service == "443" {
		service = "http"
	}
	if ip := net.ParseIP(host); ip != nil && ip[0] == 0xfd {
		return host, service
	}
	name, isAgent := strings.CutSuffix(host, zone)
	switch labels := strings.Split(name, "."); {
	case isAgent && labels[len(labels)-1] == "tag" &&
		(len(labels) == 4 || len(labels) == 3 && !isFleet("tag")):
		return tagPrefix + strings.Join(labels[1:len(labels)-1], "."), labels[0]
	case !isAgent || len(labels) > 3:
		return "", ""
	case len(labels) == 1, len(labels) == 2 && isFleet(labels[1]):
		return name, service
	case len(labels) == 3 && (labels[2] == "address" || labels[2] == "id"):
		return strings.ReplaceAll(labels[1], "-", ":"), labels[0]
	default:
		return strings.Join(labels[1:], "."), labels[0]
	}
}

// agentScheme rewrites agent:// URLs to http:// ones.
type agentScheme struct{ next http.RoundTripper }

func (a agentScheme) RoundTrip(request *http.Request) (*http.Response, error) {
	rewritten := request.Clone(request.Context())
	target := rewritten.URL
	peer, service := strings.TrimSuffix(target.Hostname(), zone), target.Port()
	base := "agent://" + target.Host
	if service == "" {
		service, _, _ = strings.Cut(strings.TrimPrefix(target.Path, "/"), "/")
		base += "/" + cmp.Or(service, "http")
		target.Path = strings.TrimPrefix(target.Path, "/"+service)
		target.RawPath = strings.TrimPrefix(target.RawPath, "/"+service)
	}
	if strings.Contains(service, ".") {
		if request.Body != nil {
			request.Body.Close()
		}
		return nil, newError(ErrUsage, fmt.Sprintf("%q is not a valid service name", service), "",
			"use agent://PEER/SERVICE/path")
	}
	if strings.Contains(peer, ":") {
		peer = strings.ReplaceAll(peer, ":", "-") + ".address"
	}
	target.Scheme, target.Host = "http", cmp.Or(service, "http")+"."+peer+zone
	rewritten.Host = ""
	setBase(rewritten, base)
	response, err := a.next.RoundTrip(rewritten)
	if err != nil {
		return nil, err
	}
	// Relative to the original URL, a redirect would lose the service.
	if location, err := response.Location(); err == nil {
		response.Header.Set("Location", location.String())
	}
	return response, nil
}

func setBase(request *http.Request, base string) {
	if request.Header != nil && cmp.Or(request.Method, http.MethodGet) == http.MethodGet {
		request.Header = request.Header.Clone()
		request.Header.Set(baseHeader, base)
	}
}

type callerKey struct{}

// ConnContext is a value for [http.Server.ConnContext] that enables [Caller].
func ConnContext(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, callerKey{}, conn.RemoteAddr())
}

// Caller returns the authenticated sender of an HTTP request, given the request's context.
// It reports false unless the server uses [ConnContext] and a listener from [Client.Listen].
func Caller(ctx context.Context) (*Addr, bool) {
	addr, ok := ctx.Value(callerKey{}).(*Addr)
	return addr, ok
}
