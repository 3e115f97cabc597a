package homing

import (
	"context"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// tagPrefix marks a peer that stands for any member with a tag.
	tagPrefix     = "tag:"
	sessionHeader = "Mcp-Session-Id"
	// sessionsMax is how many MCP sessions a transport remembers. The longest unused is dropped.
	sessionsMax = 4096
)

// tagHosts spreads the requests to a tag. The daemon chooses a member for each connection, so a
// connection carries one request. An MCP session stays with the member that began it.
type tagHosts struct {
	next     http.RoundTripper
	mu       sync.Mutex
	sessions map[mcpSession]*sessionHost
}

type mcpSession struct{ host, id string }

// sessionHost is the host name of the member that has a session.
type sessionHost struct {
	name string
	used time.Time
}

// spreadKey marks the context of a request that tagHosts has passed on.
type spreadKey struct{}

func (t *tagHosts) RoundTrip(request *http.Request) (*http.Response, error) {
	host, isTag := tagHost(request)
	if !isTag || request.Context().Value(spreadKey{}) != nil {
		return nil, http.ErrSkipAltProtocol
	}
	if member := t.member(mcpSession{host, request.Header.Get(sessionHeader)}); member != "" {
		response, reached, err := t.send(request, request, member)
		hasBody := request.Body != nil && request.Body != http.NoBody
		if err == nil || reached != nil || hasBody && request.GetBody == nil {
			return response, err
		}
		// The member is gone and nothing was sent. Another answers 404, which ends the session.
		again := request.Clone(request.Context())
		if hasBody {
			if again.Body, err = request.GetBody(); err != nil {
				return nil, err
			}
		}
		response, _, err = t.send(request, again, "")
		return response, err
	}
	response, reached, err := t.send(request, request, "")
	if err == nil && reached != nil && reached.NodeID != "" &&
		response.Header.Get(sessionHeader) != "" {
		member := reached.Service + "." + reached.NodeID + ".id" + zone
		t.remember(mcpSession{host, response.Header.Get(sessionHeader)}, member)
	}
	return response, err
}

// send passes attempt on to the host member, or to any member if that is empty. It also returns
// whom it has reached, or nil if it could not connect.
func (t *tagHosts) send(
	original, attempt *http.Request, member string,
) (*http.Response, *Addr, error) {
	var reached atomic.Pointer[Addr]
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		addr, ok := info.Conn.RemoteAddr().(*Addr)
		if !ok {
			addr = &Addr{} // The program has replaced the dialler.
		}
		reached.Store(addr)
	}}
	ctx := context.WithValue(attempt.Context(), spreadKey{}, true)
	attempt = attempt.Clone(httptrace.WithClientTrace(ctx, trace))
	if member == "" {
		attempt.Close = attempt.Header.Get("Upgrade") == ""
	} else {
		if attempt.Host == "" {
			attempt.Host = attempt.URL.Host
		}
		attempt.URL.Host = member
	}
	response, err := t.next.RoundTrip(attempt)
	if err == nil {
		response.Request = original
	}
	return response, reached.Load(), err
}

// member returns the host name of the member that has a session, or "".
func (t *tagHosts) member(session mcpSession) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	host := t.sessions[session]
	if host == nil {
		return ""
	}
	host.used = time.Now()
	return host.name
}

func (t *tagHosts) remember(session mcpSession, member string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sessions[session] = &sessionHost{name: member, used: time.Now()}
	if len(t.sessions) <= sessionsMax {
		return
	}
	oldest := session
	for each, host := range t.sessions {
		if host.used.Before(t.sessions[oldest].used) {
			oldest = each
		}
	}
	delete(t.sessions, oldest)
}

// tagHost returns the host of a request, and whether it has the form of a tag.
func tagHost(request *http.Request) (string, bool) {
	host := strings.TrimSuffix(strings.ToLower(request.URL.Hostname()), ".")
	name, isTag := strings.CutSuffix(host, ".tag"+zone)
	return host, isTag && strings.Contains(name, ".")
}

// checkTagScheme refuses https for a tag. Such requests cannot pass through tagHosts, because
// net/http needs that scheme's hook for HTTP/2.
func (c *Client) checkTagScheme(request *http.Request) error {
	host, isTag := tagHost(request)
	if !isTag || request.URL.Scheme != "https" {
		return nil
	}
	if isMember, err := c.isFleet(request.Context(), "tag"); isMember || err != nil {
		return err
	}
	return newError(ErrUsage, "requests to a tag cannot use https", "the tunnel is already encrypted",
		"use http://"+host)
}

// withoutPort removes a port from a peer, and leaves the colon of "tag:TAG" alone.
func withoutPort(peer string) string {
	if tag, isTag := strings.CutPrefix(peer, tagPrefix); isTag {
		// "tag:443" is a port of the agent named tag.
		if _, err := strconv.ParseUint(tag, 10, 16); err != nil {
			tag, _, _ = strings.Cut(tag, ":")
			return tagPrefix + tag
		}
	}
	if host, _, err := net.SplitHostPort(peer); err == nil {
		return host
	}
	return peer
}
