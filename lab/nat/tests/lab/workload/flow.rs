//! One direction of a connection: a steady writer, and a reader that checks every byte.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::http::{Chunks, chunk};

/// A transfer carries 200 kB/s: enough for full packets and a lane, yet little work.
const BLOCK_BYTES: usize = 8_000;
const INTERVAL: Duration = Duration::from_millis(40);

/// What a flow carries. Each message follows from its number, so the reader knows what is due.
#[derive(Clone, Copy)]
pub(super) enum Content {
    /// Pseudo-random blocks.
    Blocks,
    /// Server-sent events in a chunked body.
    Events,
}

/// A running flow. Dropping it closes both sockets, which ends its threads.
pub(super) struct Flow {
    name: &'static str,
    progress: Arc<Mutex<Progress>>,
    sockets: [TcpStream; 2],
}

#[derive(Default)]
struct Progress {
    written: usize,
    arrivals: Vec<Instant>,
    is_closing: bool,
    end: Option<Result<()>>,
}

impl Flow {
    pub(super) fn start(
        name: &'static str,
        content: Content,
        from: &TcpStream,
        to: &TcpStream,
    ) -> Result<Self> {
        let progress = Arc::<Mutex<Progress>>::default();
        let socket = from.try_clone()?;
        let shared = Arc::clone(&progress);
        // The reader notices a failed write as an early end.
        thread::spawn(move || write(socket, content, &shared));
        let socket = to.try_clone()?;
        let shared = Arc::clone(&progress);
        thread::spawn(move || {
            let end = read(socket, content, &shared);
            shared.lock().unwrap().end = Some(end);
        });
        Ok(Self { name, progress, sockets: [from.try_clone()?, to.try_clone()?] })
    }

    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the number of messages that the writer has begun.
    pub(super) fn written(&self) -> usize {
        self.progress.lock().unwrap().written
    }

    /// Returns the number of messages that have arrived, or why the flow has broken.
    pub(super) fn arrived(&self) -> Result<usize> {
        let progress = self.progress.lock().unwrap();
        let count = progress.arrivals.len();
        if let Some(Err(error)) = &progress.end {
            bail!("the {} broke after {count} messages: {error:#}", self.name);
        }
        Ok(count)
    }

    /// Returns the longest silence that ended after `moment` or still lasts.
    pub(super) fn pause_since(&self, moment: Instant) -> Duration {
        let arrivals = &self.progress.lock().unwrap().arrivals;
        let lasting = arrivals.last().unwrap_or(&moment).elapsed();
        let pairs = arrivals.windows(2).filter(|pair| pair[1] > moment);
        pairs.map(|pair| pair[1] - pair[0]).fold(lasting, Duration::max)
    }

    /// Makes the writer end the flow cleanly.
    pub(super) fn close(&self) {
        self.progress.lock().unwrap().is_closing = true;
    }

    pub(super) fn has_ended(&self) -> bool {
        self.progress.lock().unwrap().end.is_some()
    }
}

impl Drop for Flow {
    fn drop(&mut self) {
        for socket in &self.sockets {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

impl Content {
    fn message(self, number: usize) -> Vec<u8> {
        match self {
            Self::Blocks => {
                let mut block = vec![0; BLOCK_BYTES];
                ChaCha8Rng::seed_from_u64(number as u64).fill_bytes(&mut block);
                block
            }
            Self::Events => format!("data: {number}\n\n").into_bytes(),
        }
    }
}

fn write(mut socket: TcpStream, content: Content, progress: &Mutex<Progress>) -> Result<()> {
    socket.set_nodelay(true)?;
    for number in (0..).take_while(|_| !progress.lock().unwrap().is_closing) {
        progress.lock().unwrap().written += 1;
        let message = content.message(number);
        match content {
            Content::Blocks => socket.write_all(&message)?,
            Content::Events => socket.write_all(&chunk(&message))?,
        }
        thread::sleep(INTERVAL);
    }
    match content {
        Content::Blocks => socket.shutdown(Shutdown::Write)?,
        Content::Events => socket.write_all(&chunk(&[]))?,
    }
    Ok(())
}

fn read(socket: TcpStream, content: Content, progress: &Mutex<Progress>) -> Result<()> {
    let mut source: Box<dyn BufRead> = match content {
        Content::Blocks => Box::new(BufReader::new(socket)),
        Content::Events => Box::new(BufReader::new(Chunks::new(socket))),
    };
    let mut count = 0;
    while !source.fill_buf()?.is_empty() {
        let due = content.message(count);
        let mut message = vec![0; due.len()];
        source.read_exact(&mut message)?;
        ensure!(message == due, "wrong bytes arrived");
        progress.lock().unwrap().arrivals.push(Instant::now());
        count += 1;
    }
    let progress = progress.lock().unwrap();
    ensure!(progress.is_closing && count == progress.written, "it ended early");
    Ok(())
}
