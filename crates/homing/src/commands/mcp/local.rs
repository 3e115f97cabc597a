//! The local MCP client on standard input and output, shared by all transports.
//!
//! One task reads and one writes, so cancelling a caller never leaves half a line behind.

use std::sync::Arc;

use homing_api::ApiError;
use homing_mcp::message::Message;
use homing_streams::lines::{read_frame, write_line};
use tokio::io::BufReader;
use tokio::sync::{Mutex, mpsc};

use super::limits::{QUEUE_MAX, READ_BYTES_MAX};
use super::requests::Requests;

#[derive(Debug)]
pub(super) struct LocalClient {
    requests: parking_lot::Mutex<Requests>,
    input: Mutex<mpsc::Receiver<Message>>,
    /// The other end of `input`, which ends with standard input.
    reader: mpsc::WeakSender<Message>,
    /// Lines for standard output; `None` stops the writer.
    output: mpsc::Sender<Option<Vec<String>>>,
}

impl LocalClient {
    pub(super) fn start() -> Arc<Self> {
        let (messages, input) = mpsc::channel(QUEUE_MAX);
        let (output, lines) = mpsc::channel(QUEUE_MAX);
        let requests = parking_lot::Mutex::default();
        let reader = messages.downgrade();
        let client = Arc::new(Self { requests, input: Mutex::new(input), reader, output });
        tokio::spawn(client.clone().read_stdin(messages));
        tokio::spawn(write_stdout(lines));
        client
    }

    async fn read_stdin(self: Arc<Self>, messages: mpsc::Sender<Message>) {
        let mut stdin = BufReader::with_capacity(READ_BYTES_MAX, tokio::io::stdin());
        while let Ok(Some(frame)) = read_frame(&mut stdin).await {
            let mut forward = Vec::new();
            self.update(|requests| forward = requests.on_input(frame)).await;
            for message in forward {
                messages.send(message).await.expect("`self` owns the receiver");
            }
        }
    }

    /// Applies a change and queues the resulting output in one step.
    async fn update(&self, change: impl FnOnce(&mut Requests)) {
        let Ok(permit) = self.output.reserve().await else { return };
        let mut requests = self.requests.lock();
        change(&mut requests);
        let lines = requests.take_output();
        if !lines.is_empty() {
            permit.send(Some(lines));
        }
    }

    /// Returns the next message for the server, or `None` at the end of input.
    pub(super) async fn next(&self) -> Option<Message> {
        self.input.lock().await.recv().await
    }

    pub(super) async fn deliver(&self, message: Message) {
        self.update(|requests| requests.on_output(message)).await;
    }

    pub(super) fn input_ended(&self) -> bool {
        self.reader.strong_count() == 0
    }

    /// Waits until standard output can no longer be written.
    pub(super) async fn gone(&self) {
        self.output.closed().await;
    }

    /// Writes the remaining output and stops the writer.
    pub(super) async fn finish(&self) {
        self.output.send(None).await.ok();
        self.gone().await;
    }
}

async fn write_stdout(mut queue: mpsc::Receiver<Option<Vec<String>>>) -> Result<(), ApiError> {
    let mut stdout = tokio::io::stdout();
    while let Some(Some(lines)) = queue.recv().await {
        for line in lines {
            write_line(&mut stdout, line).await?;
        }
    }
    Ok(())
}
