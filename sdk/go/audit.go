package homing

import (
	"context"
	"fmt"
	"time"
)

// AuditQuery selects entries of the audit log. The zero value selects the first 100.
type AuditQuery struct {
	// The index to start at, such as the previous page's Next.
	Start *uint64
	// The maximum number of entries, at most 1,000.
	Limit int
	// Selects one kind of entry, such as "trust".
	Kind string
	// Selects entries by a prefix of their subject, or by the name of a peer or reference.
	Subject string
	// Omits older entries.
	Since time.Time
	// Lists the newest entries first.
	Reverse bool
}

// AuditLog returns one page of this agent's audit log.
func (c *Client) AuditLog(ctx context.Context, q AuditQuery) (AuditLog, error) {
	parameters := query{"limit": q.Limit, "kind": q.Kind, "subject": q.Subject, "reverse": q.Reverse}
	if q.Start != nil {
		parameters["start"] = fmt.Sprint(*q.Start)
	}
	if !q.Since.IsZero() {
		parameters["since"] = q.Since.UTC().Format(time.RFC3339Nano)
	}
	return get[AuditLog](ctx, c, parameters.on("/v1/audit"))
}

// AuditProof proves one entry. Encoded as JSON, the result is a file for "homing verify".
func (c *Client) AuditProof(ctx context.Context, index uint64) (AuditProof, error) {
	return get[AuditProof](ctx, c, fmt.Sprintf("/v1/audit/%d/proof", index))
}

// VerifyProof verifies a proof from any agent's log, or fails with [ErrAuditChainBroken]. The
// caller must check that the result's Owner is the expected agent.
func (c *Client) VerifyProof(ctx context.Context, proof AuditProof) (VerifiedProof, error) {
	return post[VerifiedProof](ctx, c, "/v1/audit/verify", proof)
}

// AuditConsistency proves that the log has only been appended to since it had old entries.
func (c *Client) AuditConsistency(ctx context.Context, old uint64) (AuditConsistency, error) {
	return get[AuditConsistency](ctx, c, fmt.Sprint("/v1/audit/consistency?old=", old))
}

// AuditHistory proves every place where this agent has lived or, unless peer is empty, an agent
// whose logs it keeps. The result's Bundle is a file for "homing verify".
func (c *Client) AuditHistory(ctx context.Context, peer string) (AuditHistory, error) {
	return get[AuditHistory](ctx, c, query{"peer": peer}.on("/v1/audit/history"))
}
