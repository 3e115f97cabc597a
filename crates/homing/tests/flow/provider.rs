//! A stand-in for a hosted provider, in front of a development chain that starts at a late block.
//!
//! | limit | source |
//! |---|---|
//! | 10 blocks for one `eth_getLogs`, refused with status 400 | the message of Alchemy's free tier |
//! | 25 requests a second, then 429 with `Retry-After` | Alchemy, "Throughput": 500 units, here at 20 each |
//! | old blocks: "pruned history unavailable" | geth, `core/history/historymode.go`; EIP-4444 |
//! | the state of only the last 128 blocks | geth, "Sync modes" |
//! | "transaction indexing is in progress" | geth, `internal/ethapi/errors.go` |

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use homing_testing::anvil::{number, post};
use serde_json::{Value, json};

/// The first block that the node has.
pub(super) const FIRST_BLOCK: u64 = 25_000_000;
const RANGE_MAX: u64 = 10;
const RATE_MAX: usize = 25;
const STATES_KEPT: u64 = 128;
/// One of this many requests meets a passing error.
const FAULT_PERIOD: usize = 97;

/// Starts the provider for the chain at this port, and returns its URL.
pub(super) fn start(chain: u16) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let admitted = Arc::new(Mutex::new(Vec::new()));
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let admitted = admitted.clone();
            thread::spawn(move || serve(stream, chain, &admitted));
        }
    });
    url
}

fn serve(mut stream: TcpStream, chain: u16, admitted: &Mutex<Vec<Instant>>) -> Option<()> {
    let mut reader = BufReader::new(&stream);
    let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let length =
        head.filter_map(|it| it.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.last()?];
    reader.read_exact(&mut body).ok()?;
    let call: Value = serde_json::from_slice(&body).ok()?;
    let (status, answer) = match refusal(&call, chain, admitted) {
        Some((status, message)) => {
            (status, json!({ "error": { "code": -32000, "message": message } }).to_string().into())
        }
        None => (200, post(chain, &call.to_string()).ok()?),
    };
    let wait = if status == 429 { "Retry-After: 1\r\n" } else { "" };
    let length = answer.len();
    write!(
        stream,
        "HTTP/1.1 {status} \r\n{wait}Content-Length: {length}\r\nConnection: close\r\n\r\n"
    )
    .ok()?;
    stream.write_all(&answer).ok()
}

fn refusal(
    call: &Value,
    chain: u16,
    admitted: &Mutex<Vec<Instant>>,
) -> Option<(u16, &'static str)> {
    let count = {
        let mut admitted = admitted.lock().unwrap();
        let second = admitted.iter().rev().nth(RATE_MAX).map(|it| it.elapsed().as_secs());
        if second == Some(0) {
            return Some((429, "too many requests"));
        }
        admitted.push(Instant::now());
        admitted.len()
    };
    let block = |tag: &Value| tag.as_str()?.starts_with("0x").then(|| number(tag));
    let head = || {
        let answer = post(chain, r#"{"jsonrpc":"2.0","id":1,"method":"eth_blockNumber"}"#).ok()?;
        block(&serde_json::from_slice::<Value>(&answer).ok()?["result"])
    };
    let (params, is_faulty) = (&call["params"], count % FAULT_PERIOD == 0);
    match call["method"].as_str()? {
        "eth_getTransactionReceipt" if is_faulty => {
            Some((200, "transaction indexing is in progress"))
        }
        _ if is_faulty => Some((503, "service unavailable")),
        "eth_getBlockByNumber" if block(&params[0])? < FIRST_BLOCK => {
            Some((200, "pruned history unavailable"))
        }
        "eth_getLogs" if block(&params[0]["fromBlock"])? < FIRST_BLOCK => {
            Some((200, "pruned history unavailable"))
        }
        "eth_getLogs"
            if block(&params[0]["toBlock"])? >= block(&params[0]["fromBlock"])? + RANGE_MAX =>
        {
            Some((400, "you can make eth_getLogs requests with up to a 10 block range"))
        }
        "eth_getTransactionCount" | "eth_call" if block(&params[1])? + STATES_KEPT < head()? => {
            Some((200, "historical state is not available"))
        }
        _ => None,
    }
}
