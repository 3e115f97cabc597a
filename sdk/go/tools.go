package homing

import (
	"context"
	"net/http"
)

// Tools lists or searches the MCP tools that this agent may call. A server that has not answered
// has an Error in the result.
func (c *Client) Tools(ctx context.Context, query ToolQuery) (ToolList, error) {
	return post[ToolList](ctx, c, "/v1/tools", query)
}

// CallTool calls a tool of a peer's MCP server, calling progress along the way unless it is nil.
// A tool that fails sets isError in its result.
func (c *Client) CallTool(ctx context.Context, call ToolCall, progress func(ToolProgress)) (ToolResult, error) {
	return follow[ToolResult](ctx, c, "/v1/tools/call", call, progress)
}

// OpenToolClient opens an MCP client, whose sessions last until the result is closed. The first item
// only gives its ID, and so does the first after a restart, which ends the sessions.
func (c *Client) OpenToolClient(ctx context.Context, request ToolClientRequest) (*Subscription[ToolMessage], error) {
	return subscribe(ctx, c, feed[ToolMessage]{method: http.MethodPost, path: "/v1/tools/client", body: request})
}

// SendToolRequest sends any MCP request in a client's session. Unless it is nil, progress receives
// the server's notifications and questions.
func (c *Client) SendToolRequest(
	ctx context.Context, request ToolRequest, progress func(ToolMessage),
) (ToolResponse, error) {
	return follow[ToolResponse](ctx, c, "/v1/tools/request", request, progress)
}

// AnswerToolQuestion answers a server's question to a client.
func (c *Client) AnswerToolQuestion(ctx context.Context, answer ToolAnswer) (Done, error) {
	return post[Done](ctx, c, "/v1/tools/answer", answer)
}
