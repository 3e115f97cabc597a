//! `mcp call`: calls one tool and prints its result. A tool that fails gives exit code 1.

use clap::Args;
use homing_api::hint::shell_quote;
use homing_api::tools::{ToolCall, ToolProgress};
use homing_api::{Code, HOMING};
use homing_mcp::scan::replace_lone_surrogates;
use homing_mcp::wire::{MESSAGE_BYTES_MAX, too_large};
use serde_json::Value;
use serde_json::value::to_raw_value;

use super::list::one_line;
use crate::commands::{OK, Outcome};
use crate::session::{Session, read_stdin};
use crate::{json, output};

#[derive(Debug, Args)]
pub(crate) struct CallArgs {
    /// The peer's name, address or node ID, or tag:TAG, and optionally its service [default: mcp]
    #[arg(value_name = "PEER[/SERVER]")]
    server: String,
    /// The tool's name
    tool: String,
    /// The arguments as a JSON object, or - to read them from standard input
    #[arg(value_name = "JSON", default_value = "{}")]
    arguments: String,
    /// Use the service even if its host does not say that it speaks MCP
    #[arg(long)]
    assume_mcp: bool,
}

pub(super) async fn run(session: &Session, args: &CallArgs) -> Outcome {
    let (source, bytes) = match args.arguments.as_str() {
        "-" => ("standard input", read_stdin(MESSAGE_BYTES_MAX as u64 + 1)?),
        given => ("the tool's input", given.into()),
    };
    if bytes.len() > MESSAGE_BYTES_MAX {
        return Err(too_large());
    }
    let arguments = json::parse_exact(source, &bytes)?;

    let mut call = ToolCall::default();
    call.server.clone_from(&args.server);
    call.tool.clone_from(&args.tool);
    call.arguments = Some(to_raw_value(&arguments).expect("parsed JSON serialises"));
    call.assume_mcp = args.assume_mcp;
    let done = session.client()?.call_tool(&call, |it| session.out.advise(&progress(&it))).await?;

    let result = serde_json::from_str::<Value>(&replace_lone_surrogates(done.result.get()));
    if session.out.format.is_json() {
        session.out.result(&done, Vec::new, String::new);
    } else {
        let text = result.as_ref().map_or_else(|_| format!("{}\n", done.result), text);
        output::print_bytes(text.as_bytes());
        // A name says who answers, but a tag does not.
        if done.server.starts_with("tag:")
            && let Some(member) = &done.member
        {
            session.out.advise(&format!("answered by {member}"));
        }
    }

    if result.is_ok_and(|result| result["isError"] == true) {
        // Most servers report an unknown tool or a wrong argument like a failure of the tool.
        let flag = if args.assume_mcp { " --assume-mcp" } else { "" };
        session.out.advise(&format!(
            "the call of {} failed; to check its name and arguments: {HOMING} mcp tools {}{flag}",
            args.tool,
            shell_quote(&args.server)
        ));
        // Only the host knows whether the server is a command or a URL.
        session.out.advise(&format!(
            "if Homing runs the server, read its output on its host: homing logs --service {}",
            args.server.parse::<super::Target>()?.service
        ));
        return Ok(Code::AgentFailed.exit());
    }
    Ok(OK)
}

fn progress(report: &ToolProgress) -> String {
    let total = report.total.map_or_default(|total| format!("/{total}"));
    let message = report.message.as_deref().unwrap_or_default();
    one_line(&format!("progress: {}{total} {message}", report.progress))
}

/// Returns the parts of a result's content, or else its structured content.
fn text(result: &Value) -> String {
    let mut parts: Vec<_> = result["content"].as_array().into_iter().flatten().map(part).collect();
    if parts.is_empty() {
        parts.extend(result.get("structuredContent").map(|value| format!("{value:#}")));
    }
    parts.into_iter().map(|part| if part.ends_with('\n') { part } else { part + "\n" }).collect()
}

fn part(part: &Value) -> String {
    let text = [&part["text"], &part["resource"]["text"], &part["uri"]]
        .into_iter()
        .find_map(Value::as_str);
    let kind = part["mimeType"].as_str().unwrap_or("binary data");
    text.map_or_else(|| format!("[{kind}; --json prints it]"), str::to_owned)
}
