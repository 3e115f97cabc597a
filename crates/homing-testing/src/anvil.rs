//! A private development chain, queried independently of the code under test.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{ReservedPort, skip, until};

/// The well-known key of anvil's first test account.
pub const KEY: &str = "ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80";
/// Anvil's default chain ID.
pub const CHAIN_ID: u64 = 31_337;

/// Finds anvil, or reports `test` as skipped.
#[must_use]
pub fn binary(test: &str) -> Option<PathBuf> {
    let tools = std::env::var_os("HOMING_CHAIN_TOOLS").map(PathBuf::from);
    let packages = tools.map(|tools| tools.join("node_modules/@foundry-rs"));
    let folders = packages.and_then(|p| std::fs::read_dir(p).ok()).into_iter().flatten().flatten();
    let found = folders.map(|folder| folder.path().join("bin/anvil")).find(|file| file.is_file());
    if found.is_none() {
        skip(test, "HOMING_CHAIN_TOOLS names no folder with a development chain");
    }
    found
}

/// An anvil process that mines each transaction immediately. Dropping it kills it.
#[derive(Debug)]
pub struct Anvil {
    command: Command,
    process: Child,
    port: ReservedPort,
    /// Holds the states of old blocks, which anvil would leave in the user's home directory.
    _states: TempDir,
}

impl Anvil {
    /// Starts a chain.
    #[must_use]
    pub fn start(binary: &Path) -> Self {
        Self::start_with(binary, &[])
    }

    /// Starts a chain with further arguments.
    #[must_use]
    pub fn start_with(binary: &Path, flags: &[&str]) -> Self {
        let (mut command, port) = (Command::new(binary), ReservedPort::any());
        command.args(["--host", "127.0.0.1", "--port", &port.address().port().to_string()]);
        command
            .args(["--hardfork", if flags.contains(&"--optimism") { "isthmus" } else { "osaka" }]);
        let states = TempDir::new().unwrap();
        command.arg("--cache-path").arg(states.path()).arg("--silent").args(flags);
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap();
        let chain = Self { command, process, port, _states: states };
        chain.wait_for_start();
        chain
    }

    /// Kills the process. Its port refuses connections until [`Self::restart`].
    pub fn kill(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }

    /// Starts an empty chain on the same port.
    pub fn restart(&mut self) {
        self.kill();
        self.process = self.command.spawn().unwrap();
        self.wait_for_start();
    }

    /// Returns the port of the JSON-RPC endpoint.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.address().port()
    }

    /// Returns the URL of the JSON-RPC endpoint.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.port.address())
    }

    /// Makes a call that must succeed, and returns its result.
    pub fn ask(&self, method: &str, params: Value) -> Value {
        let mut answer = self.try_ask(method, params).unwrap();
        assert!(answer.get("error").is_none(), "{method}: {answer}");
        answer["result"].take()
    }

    /// Mines empty blocks.
    pub fn mine(&self, blocks: u64) {
        self.ask("anvil_mine", json!([format!("{blocks:#x}")]));
    }

    /// Returns the number of the latest block.
    #[must_use]
    pub fn height(&self) -> u64 {
        number(&self.ask("eth_blockNumber", json!([])))
    }

    fn wait_for_start(&self) {
        until("the development chain starts", || self.try_ask("eth_chainId", json!([])));
    }

    fn try_ask(&self, method: &str, params: Value) -> io::Result<Value> {
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        Ok(serde_json::from_slice(&post(self.port(), &call.to_string())?)?)
    }
}

impl Drop for Anvil {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Sends one HTTP/1.1 request to a chain on loopback, and returns the body of the response.
pub fn post(port: u16, body: &str) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    let headers = "Host: localhost\r\nContent-Type: application/json\r\nConnection: close";
    let length = body.len();
    let request = format!("POST / HTTP/1.1\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::InvalidData)?;
    assert!(head.to_lowercase().contains("content-length"), "the response has no length: {head}");
    Ok(body.into())
}

/// Parses a quantity such as `"0x1f"`.
#[must_use]
pub fn number(value: &Value) -> u64 {
    u64::from_str_radix(value.as_str().unwrap().trim_start_matches("0x"), 16).unwrap()
}
