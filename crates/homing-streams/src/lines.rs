//! Reads and writes JSON-RPC as on stdio: one message or batch per line.

use homing_api::{ApiError, Code};
use homing_mcp::message::{Envelopes, Frame};
use homing_mcp::wire::MESSAGE_BYTES_MAX;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Reads the next non-blank line, or `None` at the end of input. An oversized line is consumed whole.
pub async fn read_frame(
    reader: &mut (impl AsyncBufRead + Unpin),
) -> Result<Option<Frame>, ApiError> {
    let mut oversized: Option<Envelopes> = None;
    loop {
        let mut line = Vec::new();
        let mut limited = reader.take(MESSAGE_BYTES_MAX as u64 + 1);
        limited.read_until(b'\n', &mut line).await.map_err(broken)?;
        if line.len() > MESSAGE_BYTES_MAX && !line.ends_with(b"\n") {
            oversized.get_or_insert_default().push(&line);
        } else if let Some(mut envelopes) = oversized.take() {
            envelopes.push(&line);
            return Ok(Some(envelopes.into_oversized()));
        } else if line.is_empty() {
            return Ok(None);
        } else if !line.trim_ascii().is_empty() {
            return Ok(Some(Frame::parse(&line)));
        }
    }
}

/// Writes `line` and a newline, then flushes the writer.
pub async fn write_line(
    writer: &mut (impl AsyncWrite + Unpin),
    mut line: String,
) -> Result<(), ApiError> {
    line.push('\n');
    writer.write_all(line.as_bytes()).await.map_err(broken)?;
    writer.flush().await.map_err(broken)
}

fn broken(error: std::io::Error) -> ApiError {
    ApiError::new(Code::StreamBroken, "the stream was interrupted").why(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blank_lines_are_skipped_and_an_invalid_line_keeps_its_id() {
        let mut input = "\u{feff}{}\r\n\n  \n{\"result\":{\"x\":NaN},\"id\":3}".as_bytes();
        assert_eq!(read_frame(&mut input).await.unwrap().unwrap().messages[0].line, "{}");
        let invalid = read_frame(&mut input).await.unwrap().unwrap();
        assert!(invalid.defect.is_some());
        assert_eq!(invalid.messages[0].response_id(), Some("3"));
        assert!(read_frame(&mut input).await.unwrap().is_none());
    }
}
