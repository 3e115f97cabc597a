package homing

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

const (
	acksPerRequestMax = 1024
	inboxMessagesMax  = 8192
	// jsonMark ends the text of an event that is a JSON value (sdk/README.md).
	jsonMark = " \t"
)

// Send sends a string as text, and any other value as JSON. Strings must be valid UTF-8.
// See [Client.SendMessage].
func (c *Client) Send(ctx context.Context, peer string, body any) (Sent, error) {
	kind := "json"
	if _, isText := body.(string); isText {
		kind = "text"
	}
	return post[Sent](ctx, c, "/v1/messages", map[string]any{"peer": peer, kind: body})
}

// SendFile sends a file, which must stay unchanged until it is delivered. See [Client.SendMessage].
func (c *Client) SendFile(ctx context.Context, peer, path string) (Sent, error) {
	return c.SendMessage(ctx, SendRequest{Peer: peer, File: path})
}

// SendMessage sends text, JSON or a file, whose path may be relative. It returns once the message
// is on the local disk; the daemon delivers it whenever the peer is online.
func (c *Client) SendMessage(ctx context.Context, request SendRequest) (Sent, error) {
	request.File = absolute(request.File)
	return postWithPath[Sent](ctx, c, "/v1/messages", request, request.File)
}

// Outbox lists undelivered messages.
func (c *Client) Outbox(ctx context.Context) (OutboxList, error) {
	return get[OutboxList](ctx, c, "/v1/outbox")
}

// OutboxMessage returns the delivery state of a pending or recent message.
func (c *Client) OutboxMessage(ctx context.Context, id string) (OutboxMessage, error) {
	return get[OutboxMessage](ctx, c, "/v1/outbox/"+url.PathEscape(id))
}

// CancelMessage cancels an undelivered message.
func (c *Client) CancelMessage(ctx context.Context, id string) (Done, error) {
	return post[Done](ctx, c, "/v1/outbox/"+url.PathEscape(id)+"/cancel", nil)
}

// Inbox lists the unacknowledged messages from one peer, or from all if from is empty.
func (c *Client) Inbox(ctx context.Context, from string) (InboxList, error) {
	return get[InboxList](ctx, c, query{"from": from}.on("/v1/inbox"))
}

// FollowInbox subscribes to the messages that [Client.Inbox] lists, followed by new ones.
// A subscription yields each message once. Later ones yield it again, until it is acknowledged.
func (c *Client) FollowInbox(ctx context.Context, from string) (*Subscription[InboxMessage], error) {
	return c.followMessages(ctx, query{"from": from}.on("/v1/inbox/events"))
}

// Ref identifies the message for [Client.Acknowledge].
func (m InboxMessage) Ref() MessageRef { return MessageRef{From: m.From.NodeID, ID: m.ID} }

// Decode stores the message's JSON in the value that target points to. Unlike [json.Unmarshal], it
// keeps every digit of a number whose type is not given, as a [json.Number].
func (m InboxMessage) Decode(target any) error {
	if m.JSON == nil {
		return newError(ErrUsage, "the message is not JSON", "", "check its Kind first")
	}
	decoder := json.NewDecoder(bytes.NewReader(m.JSON))
	decoder.UseNumber()
	return decoder.Decode(target)
}

// Acknowledge removes messages from the inbox. If the daemon is down, it waits until ctx ends.
func (c *Client) Acknowledge(ctx context.Context, messages ...MessageRef) (all Done, err error) {
	isRestarting := func(err error) bool { return hasCode(err, ErrDaemonNotRunning) }
	for batch := range slices.Chunk(messages, acksPerRequestMax) {
		done, err := retry(ctx, isRestarting, func() (Done, error) {
			return post[Done](ctx, c, "/v1/inbox/ack", AckRequest{Messages: batch})
		})
		if err != nil {
			return all, err
		}
		all.Changed = all.Changed || done.Changed
	}
	return all, nil
}

// Publish sends an event's text unchanged. See [Client.PublishValue].
func (c *Client) Publish(ctx context.Context, topic, text string) (Published, error) {
	return post[Published](ctx, c, "/v1/topics/publish", PublishRequest{Topic: topic, Text: text})
}

// PublishValue sends an event to the topic's subscribers. Like [Client.Send], it sends a string as
// text, and any other value as JSON.
func (c *Client) PublishValue(ctx context.Context, topic string, body any) (Published, error) {
	text, isText := body.(string)
	if !isText || strings.HasSuffix(text, jsonMark) {
		var encoded bytes.Buffer
		if err := encode(&encoded, body); err != nil {
			return Published{}, newError(ErrUsage, "cannot encode the event", err.Error(), "")
		}
		text = encoded.String() + jsonMark
	}
	return c.Publish(ctx, topic, text)
}

// withValue gives an event that carries a value the fields of a JSON message.
func withValue(m InboxMessage) InboxMessage {
	text, isMarked := strings.CutSuffix(m.Text, jsonMark)
	if m.Topic != "" && isMarked && json.Valid([]byte(text)) {
		m.Text, m.JSON = "", json.RawMessage(text)
	}
	return m
}

// FollowTopic subscribes to a topic of one trusted peer, or of all if from is empty. Events that are
// published while the daemon or this program is down are lost, unless [Client.KeepTopic] is on.
func (c *Client) FollowTopic(
	ctx context.Context, topic, from string,
) (*Subscription[InboxMessage], error) {
	return c.followMessages(ctx, query{"topic": topic, "from": from}.on("/v1/topics/events"))
}

// KeepTopic adds or removes a durable subscription, whose events are stored like messages until
// they are acknowledged.
func (c *Client) KeepTopic(ctx context.Context, topic string, keep bool) (Done, error) {
	return post[Done](ctx, c, "/v1/topics/keep", KeepRequest{Topic: topic, Keep: keep})
}

// Topics lists this agent's subscriptions and subscribers.
func (c *Client) Topics(ctx context.Context) (TopicList, error) {
	return get[TopicList](ctx, c, "/v1/topics")
}

// followMessages skips the messages that the daemon repeats after a restart.
func (c *Client) followMessages(
	ctx context.Context, path string,
) (*Subscription[InboxMessage], error) {
	recent, older := map[MessageRef]bool{}, map[MessageRef]bool{}
	isNew := func(message InboxMessage) bool {
		if len(recent) > inboxMessagesMax {
			recent, older = map[MessageRef]bool{}, recent
		}
		seen := recent[message.Ref()] || older[message.Ref()]
		recent[message.Ref()] = true
		return !seen
	}
	return subscribe(ctx, c, feed[InboxMessage]{
		method: http.MethodGet, path: path, event: "message", accept: isNew, convert: withValue,
	})
}
