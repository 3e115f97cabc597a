package homing

import "context"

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
