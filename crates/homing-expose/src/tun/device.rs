//! The kernel's TUN device. Only Linux has the batches and offload that the rest relies on.

pub(super) use system::{AsyncDevice, GROTable, VIRTIO_NET_HDR_LEN, is_gone, open};

#[cfg(target_os = "linux")]
mod system {
    use std::io;
    use std::net::Ipv6Addr;

    use homing_home::config::TunConfig;
    use nix::errno::Errno;

    pub(crate) use tun_rs::{AsyncDevice, GROTable, VIRTIO_NET_HDR_LEN};

    pub(crate) fn open(wanted: &TunConfig, ip: Ipv6Addr, prefix: u8) -> io::Result<AsyncDevice> {
        let builder = tun_rs::DeviceBuilder::new().name(&wanted.name).mtu(wanted.mtu);
        let builder = builder.ipv6(ip, prefix).with(|device| {
            device.offload(true);
        });
        builder.build_async()
    }

    /// Returns whether the error means that the device was deleted.
    pub(crate) fn is_gone(error: &io::Error) -> bool {
        let gone = [Errno::EBADF, Errno::EBADFD, Errno::ENODEV, Errno::ENXIO];
        error.raw_os_error().is_some_and(|code| gone.contains(&Errno::from_raw(code)))
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::io;
    use std::net::Ipv6Addr;

    use homing_home::config::TunConfig;

    pub(crate) const VIRTIO_NET_HDR_LEN: usize = 0;

    #[derive(Default)]
    pub(crate) struct GROTable {}

    /// A device that cannot exist.
    pub(crate) enum AsyncDevice {}

    impl AsyncDevice {
        pub(crate) async fn send(&self, _: &[u8]) -> io::Result<usize> {
            match *self {}
        }

        pub(crate) async fn send_multiple<B>(
            &self,
            _: &mut GROTable,
            _: &mut [B],
            _: usize,
        ) -> io::Result<usize> {
            match *self {}
        }

        pub(crate) async fn recv_multiple<B>(
            &self,
            _: &mut [u8],
            _: &mut [B],
            _: &mut [usize],
            _: usize,
        ) -> io::Result<usize> {
            match *self {}
        }
    }

    pub(crate) fn open(_: &TunConfig, _: Ipv6Addr, _: u8) -> io::Result<AsyncDevice> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "TUN is available only on Linux"))
    }

    pub(crate) fn is_gone(_: &io::Error) -> bool {
        true
    }
}
