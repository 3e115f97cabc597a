//! A delay line in user space, because some kernels lack `netem`.

use std::io;
use std::time::Duration;

/// Creates the TAP device `name`, calls `ready`, and returns each frame to it after `delay`.
///
/// # Errors
/// When the device cannot be created or read.
#[cfg(target_os = "linux")]
pub fn run(name: &str, delay: Duration, ready: impl FnOnce()) -> io::Result<()> {
    use std::sync::{Arc, mpsc};
    use std::thread;
    use std::time::Instant;

    /// Beyond this, the device's own queue fills and drops frames.
    const FRAMES_MAX: usize = 65_536;

    let builder = tun_rs::DeviceBuilder::new().name(name).layer(tun_rs::Layer::L2);
    let device = Arc::new(builder.build_sync()?);
    let output = Arc::clone(&device);
    let (queue, queued) = mpsc::sync_channel::<(Instant, Vec<u8>)>(FRAMES_MAX);
    thread::spawn(move || {
        for (arrived, frame) in queued {
            thread::sleep(delay.saturating_sub(arrived.elapsed()));
            let _ = output.send(&frame);
        }
    });
    ready();
    let mut frame = [0; 2_048];
    loop {
        let length = device.recv(&mut frame)?;
        queue.send((Instant::now(), frame[..length].to_vec())).map_err(io::Error::other)?;
    }
}

/// Always fails. The lab runs only on Linux, but compiles everywhere.
#[cfg(not(target_os = "linux"))]
pub fn run(_name: &str, _delay: Duration, _ready: impl FnOnce()) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
