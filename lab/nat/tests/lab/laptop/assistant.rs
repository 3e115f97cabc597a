//! An assistant that has one MCP session with `homing mcp connect`.

use std::io::Write;
use std::process::ChildStdin;

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::{Agent, Lines};
use homing_testing::WAIT_LIMIT;
use serde_json::{Value, json};

pub(super) struct Assistant {
    input: ChildStdin,
    output: Lines,
    calls: u64,
}

impl Assistant {
    pub(super) fn start(agent: &Agent) -> Result<Self> {
        let (input, output) = Lines::converse(agent.command(&["mcp", "connect"]))?;
        let mut assistant = Self { input, output, calls: 0 };
        let client = json!({ "name": "assistant", "version": "1" });
        let hello =
            json!({ "protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": client });
        assistant.request("initialize", &hello)?;
        let ready = json!({ "jsonrpc": "2.0", "method": "notifications/initialized" });
        writeln!(assistant.input, "{ready}")?;
        Ok(assistant)
    }

    /// Calls a tool once. The server's count shows that it has kept its state and run nothing twice.
    pub(super) fn call(&mut self) -> Result<()> {
        self.calls += 1;
        let arguments = json!({ "server": "desktop", "tool": "echo", "arguments": {} });
        let params = json!({ "name": "call_tool", "arguments": arguments });
        let response = self.request("tools/call", &params)?;
        let count = &response["result"]["structuredContent"]["calls"];
        ensure!(*count == self.calls, "call {} gave {response}", self.calls);
        Ok(())
    }

    fn request(&mut self, method: &str, params: &Value) -> Result<Value> {
        let id = self.calls;
        let request = json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params });
        writeln!(self.input, "{request}")?;
        loop {
            let (_, line) = self.output.next(WAIT_LIMIT).context("no response")?;
            let message: Value = serde_json::from_str(&line)?;
            if message["id"] == id {
                return Ok(message);
            }
        }
    }
}
