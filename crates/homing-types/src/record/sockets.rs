//! The encoding of socket addresses, in records and elsewhere.

use std::net::{IpAddr, SocketAddr};

use minicbor::bytes::ByteVec;

type EncodeResult<W> = Result<(), minicbor::encode::Error<<W as minicbor::encode::Write>::Error>>;

/// Encodes the IP address and big-endian port in 6 bytes (IPv4) or 18 bytes (IPv6).
#[must_use]
pub fn socket_addr_bytes(addr: &SocketAddr) -> Vec<u8> {
    let mut bytes = match addr.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    bytes.extend(addr.port().to_be_bytes());
    bytes
}

/// Decodes the output of [`socket_addr_bytes`]; `None` unless it is 6 or 18 bytes long.
#[must_use]
pub fn socket_addr_from_bytes(bytes: &[u8]) -> Option<SocketAddr> {
    let (ip, port) = bytes.split_at_checked(bytes.len().checked_sub(2)?)?;
    let port = u16::from_be_bytes([port[0], port[1]]);
    let ip = match ip.len() {
        4 => IpAddr::from(<[u8; 4]>::try_from(ip).ok()?),
        16 => IpAddr::from(<[u8; 16]>::try_from(ip).ok()?),
        _ => return None,
    };
    Some(SocketAddr::new(ip, port))
}

/// Encodes a list of socket addresses as CBOR.
///
/// # Errors
/// Fails if the writer fails.
pub fn encode_direct<C, W: minicbor::encode::Write>(
    addrs: &[SocketAddr],
    e: &mut minicbor::Encoder<W>,
    _: &mut C,
) -> EncodeResult<W> {
    e.array(addrs.len() as u64)?;
    for addr in addrs {
        e.bytes(&socket_addr_bytes(addr))?;
    }
    Ok(())
}

/// Decodes a list of socket addresses from CBOR.
///
/// # Errors
/// Fails if an element is not 6 or 18 bytes long.
pub fn decode_direct<'b, C>(
    d: &mut minicbor::Decoder<'b>,
    ctx: &mut C,
) -> Result<Vec<SocketAddr>, minicbor::decode::Error> {
    let list: Vec<ByteVec> = d.decode_with(ctx)?;
    let parsed: Option<Vec<_>> = list.iter().map(|b| socket_addr_from_bytes(b)).collect();
    parsed.ok_or_else(|| minicbor::decode::Error::message("an address must be 6 or 18 bytes long"))
}
