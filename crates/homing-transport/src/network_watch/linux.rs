//! Learns of network changes from rtnetlink(7), and of a resume from a timer.

use std::io;
use std::os::fd::{AsFd, AsRawFd};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, socket,
};
use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::io::AsyncReadExt;
use tokio::net::UdpSocket;
use tokio::net::unix::pipe;
use tokio::time::sleep;

use crate::limits::SUSPEND_CHECK_PERIOD;

/// Multicast groups of rtnetlink(7): links, addresses and routes of both families.
const GROUPS: u32 = 0x1 | 0x10 | 0x40 | 0x100 | 0x400;
/// The netlink buffer size. Truncation is harmless because the content is ignored.
const NOTIFICATION_BYTES: usize = 4_096;

/// The kernel's notifications of changed links, addresses and routes.
pub(super) struct Notifications(Option<UdpSocket>);

impl Notifications {
    pub(super) fn open() -> Self {
        let warn =
            |error: &io::Error| tracing::debug!(%error, "cannot subscribe to network changes");
        Self(listen().inspect_err(warn).ok())
    }

    /// Waits for a notification and drains the socket.
    pub(super) async fn next(&mut self) -> io::Result<()> {
        let Some(socket) = &self.0 else { return std::future::pending().await };
        socket.readable().await?;
        let mut buffer = [0; NOTIFICATION_BYTES];
        loop {
            match socket.try_recv(&mut buffer) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                // An overflow also indicates a change.
                Err(error) if error.raw_os_error() == Some(Errno::ENOBUFS as i32) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Opens the netlink socket, wrapped as a `UdpSocket` so that Tokio can poll it.
fn listen() -> io::Result<UdpSocket> {
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let socket =
        socket(AddressFamily::Netlink, SockType::Datagram, flags, SockProtocol::NetlinkRoute)?;
    bind(socket.as_raw_fd(), &NetlinkAddr::new(0, GROUPS))?;
    UdpSocket::from_std(socket.into())
}

/// The kernel's notice that the wall clock has jumped.
pub(super) struct ClockAlarm(Option<pipe::Receiver>);

impl ClockAlarm {
    pub(super) fn open() -> Self {
        Self(clock_alarm().ok())
    }

    /// Waits until the machine may have been suspended.
    pub(super) async fn next(&mut self) {
        let is_jump = |error: io::Error| error.raw_os_error() == Some(Errno::ECANCELED as i32);
        if let Some(alarm) = &mut self.0
            && alarm.read(&mut [0; 8]).await.is_err_and(is_jump)
        {
            return;
        }
        sleep(SUSPEND_CHECK_PERIOD).await;
    }
}

/// Opens a timer that never expires, but that the kernel cancels whenever the wall clock jumps. It
/// does so on every resume; see `TFD_TIMER_CANCEL_ON_SET` in `timerfd_create(2)`.
fn clock_alarm() -> io::Result<pipe::Receiver> {
    let flags = TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC;
    let timer = TimerFd::new(ClockId::CLOCK_REALTIME, flags)?;
    let never = Expiration::OneShot(TimeSpec::new(u32::MAX.into(), 0));
    let flags = TimerSetTimeFlags::TFD_TIMER_ABSTIME | TimerSetTimeFlags::TFD_TIMER_CANCEL_ON_SET;
    timer.set(never, flags)?;
    // Tokio polls and reads it like a pipe.
    pipe::Receiver::from_owned_fd_unchecked(timer.as_fd().try_clone_to_owned()?)
}

/// Returns the MTU of a connected socket's route.
pub(super) fn mtu(socket: &std::net::UdpSocket) -> Option<u32> {
    rustix::net::sockopt::ip_mtu(socket).ok()
}
