package homing

import (
	"net"
	"strconv"
	"strings"
)

// tagPrefix marks a peer that stands for any member with a tag.
const tagPrefix = "tag:"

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
