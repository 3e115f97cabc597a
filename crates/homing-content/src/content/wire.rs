//! The wire format of the `content` service (`spec/16-content.md`).
//!
//! ```text
//! fetcher                                              holder
//!   length u32 BE ‖ {1 cid, 2 groups?, 3 crowd?} ───►    one or more; then the fetcher's half ends
//!                                               ◄───   length u32 BE ‖ {1 refused?, 2 size?}
//!                                               ◄───   pairs and groups in pre-order
//! ```
//! Each request gets such an answer, until one is refused. A request without groups asks for the
//! last group, which proves the size. Not here: the conversations with [keepers](super::keepers).

use homing_api::Code;
use homing_core::io::Audience;
use homing_types::cbor::{self, CborError};
use homing_types::{ContentId, NodeId};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::keepers::wire::Keep;
use super::limits::{CONTENT_BYTES_MAX, FRAME_BYTES_MAX, RANGES_MAX};

/// Asks a holder for parts of one piece of content.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Request {
    #[n(1)]
    pub(super) cid: ContentId,
    /// Ascending, disjoint, half-open ranges as flattened pairs; `None` means the last group.
    #[n(2)]
    pub groups: Option<Vec<u64>>,
    /// The file or folder that this is part of, if the reader can wait and get it from other readers.
    #[n(3)]
    pub(super) crowd: Option<ContentId>,
    /// Asks the receiver to keep a version of a reference instead.
    #[n(4)]
    pub(super) keep: Option<Box<Keep>>,
    /// Asks for the references that the receiver keeps for this owner instead.
    #[n(5)]
    pub(super) recall: Option<NodeId>,
    /// Narrows that to one name.
    #[n(6)]
    pub(super) name: Option<String>,
    /// In the first request: the file or folder that all of them are part of.
    #[n(7)]
    pub(super) within: Option<ContentId>,
    /// Gives the sender's audience, and asks for the receiver's instead of content.
    #[n(8)]
    pub(super) audience: Option<ByteVec>,
    /// With an owner and a name: asks for the entries that log that reference's versions instead.
    #[n(9)]
    pub(super) versions: Option<bool>,
    /// Asks for the owners that the receiver has announced under this key instead.
    #[n(10)]
    pub(super) alias: Option<u64>,
}

/// The header of a holder's response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Reply {
    /// A refusal code such as [`NOT_HERE`] or [`BUSY`]. Unknown codes count as temporary.
    #[n(1)]
    pub(super) refused: Option<u32>,
    /// The content size in bytes.
    #[n(2)]
    pub(super) size: Option<u64>,
    /// With the last group of a whole file or folder: who has published it.
    #[n(6)]
    pub(super) publisher: Option<NodeId>,
    /// That agent's audience.
    #[n(7)]
    pub(super) audience: Option<ByteVec>,
}

/// The publisher of some content, as a holder names it.
#[derive(Clone, Debug)]
pub struct Source {
    /// The agent that has published the content.
    pub publisher: NodeId,
    /// Whom that agent would serve, if the holder knows.
    pub audience: Option<Audience>,
}

/// The holder does not have the complete content.
pub(super) const NOT_HERE: u32 = 1;
/// The holder has reached its upload limit.
pub(super) const BUSY: u32 = 2;
/// The holder is serving as many readers of this content as it does well.
pub(super) const QUEUED: u32 = 3;
/// The fetcher's evidence does not meet what the publisher requires.
pub(super) const UNATTESTED: u32 = 4;
/// The policy does not let the fetcher get content from the publisher.
pub(super) const DENIED: u32 = 5;
/// The publisher has not given the fetcher access.
pub(super) const NOT_GRANTED: u32 = 6;

/// Returns the error for a refusal on a publisher's behalf.
pub(super) fn denial(refused: u32) -> Option<Code> {
    match refused {
        UNATTESTED => Some(Code::AttestationRejected),
        DENIED => Some(Code::PolicyDenied),
        NOT_GRANTED => Some(Code::ScopeDenied),
        _ => None,
    }
}

impl Request {
    pub(super) fn new(cid: ContentId, groups: &[(u64, u64)]) -> Self {
        let flat = groups.iter().take(RANGES_MAX).flat_map(|(from, to)| [*from, *to]).collect();
        Self { groups: Some(flat), ..Self::last_group(cid) }
    }

    pub(super) fn last_group(cid: ContentId) -> Self {
        Self {
            cid,
            groups: None,
            crowd: None,
            keep: None,
            recall: None,
            name: None,
            within: None,
            audience: None,
            versions: None,
            alias: None,
        }
    }

    /// Returns whether the answer is to name the publisher.
    pub(super) fn asks_for_source(&self) -> bool {
        self.groups.is_none() && self.within == Some(self.cid)
    }

    /// Returns the requested ranges, or `None` if they are invalid for this group count.
    pub fn wanted(&self, groups: u64) -> Option<Vec<(u64, u64)>> {
        let Some(flat) = &self.groups else { return Some(vec![(groups - 1, groups)]) };
        let rising = flat.windows(2).all(|pair| pair[0] < pair[1]);
        let fits = flat.len() % 2 == 0 && (2..=2 * RANGES_MAX).contains(&flat.len());
        let inside = flat.last().is_some_and(|last| *last <= groups);
        (rising && fits && inside).then(|| flat.chunks(2).map(|p| (p[0], p[1])).collect())
    }

    /// Parses the body of a frame.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        cbor::decode(bytes, FRAME_BYTES_MAX)
    }
}

impl Reply {
    /// Returns the reply of a holder that will send the content.
    pub fn yes(size: u64) -> Self {
        Self { size: Some(size), ..Self::default() }
    }

    /// Adds the publisher and its audience.
    #[must_use]
    pub fn naming(self, source: Option<&Source>) -> Self {
        let audience = source.and_then(|it| Some(it.audience.as_ref()?.bytes().to_vec().into()));
        Self { publisher: source.map(|it| it.publisher), audience, ..self }
    }

    /// Returns the publisher, or `None` if there is none or its audience is invalid.
    pub(super) fn source(&self) -> Option<Source> {
        let publisher = self.publisher?;
        let audience = match &self.audience {
            Some(bytes) => Some(Audience::verify(bytes).filter(|it| it.publisher() == publisher)?),
            None => None,
        };
        Some(Source { publisher, audience })
    }

    pub(super) fn no(why: u32) -> Self {
        Self { refused: Some(why), ..Self::default() }
    }

    /// Returns the size or refusal code, or `None` for an invalid reply.
    pub(super) fn outcome(&self) -> Option<Result<u64, u32>> {
        match (self.refused, self.size) {
            (Some(why), _) => Some(Err(why)),
            (None, Some(size)) if size <= CONTENT_BYTES_MAX => Some(Ok(size)),
            _ => None,
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        cbor::decode(bytes, FRAME_BYTES_MAX)
    }
}

/// Returns `length u32 BE ‖ bytes`.
pub(super) fn frame(message: &impl Encode<()>) -> Vec<u8> {
    let bytes = cbor::encode(message);
    let length = u32::try_from(bytes.len()).expect("frames are small").to_be_bytes();
    [&length[..], &bytes].concat()
}

/// Writes `length u32 BE ‖ bytes`.
pub async fn write_frame(
    to: &mut (impl AsyncWrite + Unpin),
    message: &impl Encode<()>,
) -> std::io::Result<()> {
    to.write_all(&frame(message)).await
}

/// Reads `length u32 BE ‖ bytes`, or returns `None` at the end of the stream.
pub async fn read_frame(from: &mut (impl AsyncRead + Unpin)) -> std::io::Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    match from.read(&mut length[..1]).await? {
        0 => return Ok(None),
        _ => from.read_exact(&mut length[1..]).await?,
    };
    let length = u32::from_be_bytes(length) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(std::io::Error::other(format!("the message is too large ({length} bytes)")));
    }
    let mut bytes = vec![0; length];
    from.read_exact(&mut bytes).await?;
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_request_and_reply_are_pinned() {
        let cid = ContentId([0xab; 32]);
        let mut expected = vec![0xa2, 0x01, 0x58, 0x24];
        expected.extend(homing_types::Cid::from(cid).to_bytes());
        expected.extend([0x02, 0x84, 0x00, 0x02, 0x05, 0x19, 0x01, 0x00]);
        let request = Request::new(cid, &[(0, 2), (5, 256)]);
        assert_eq!(cbor::encode(&request), expected);
        assert_eq!(Request::decode(&expected).unwrap(), request);
        assert_eq!(request.wanted(256), Some(vec![(0, 2), (5, 256)]));
        let size_only = Request::last_group(cid);
        assert_eq!(cbor::encode(&size_only)[0], 0xa1);
        assert_eq!(size_only.wanted(9), Some(vec![(8, 9)]));
        assert_eq!(cbor::encode(&Reply::yes(300)), [0xa1, 0x02, 0x19, 0x01, 0x2c]);
        assert_eq!(cbor::encode(&Reply::no(NOT_HERE)), [0xa1, 0x01, 0x01]);
        assert_eq!(Reply::decode(&[0xa1, 0x01, 0x07]).unwrap().outcome(), Some(Err(7)));
        assert_eq!(Reply::decode(&[0xa0]).unwrap().outcome(), None);
        assert_eq!(Reply::yes(CONTENT_BYTES_MAX + 1).outcome(), None);
    }

    #[test]
    fn invalid_ranges_and_perturbed_bytes_are_refused() {
        let cid = ContentId([1; 32]);
        let of =
            |groups: &[u64]| Request { groups: Some(groups.to_vec()), ..Request::last_group(cid) };
        for groups in [&[][..], &[0], &[1, 1], &[2, 1], &[0, 2, 1, 3], &[0, 11]] {
            assert_eq!(of(groups).wanted(10), None, "{groups:?}");
        }
        let many: Vec<u64> = (0..2 * RANGES_MAX as u64 + 2).collect();
        assert_eq!(of(&many).wanted(u64::MAX), None);
        let most =
            (0..RANGES_MAX as u64).map(|n| (u64::MAX - 2_000 + 2 * n, u64::MAX - 1_999 + 2 * n));
        let largest = cbor::encode(&Request::new(cid, &most.collect::<Vec<_>>()));
        assert!(largest.len() <= FRAME_BYTES_MAX, "{}", largest.len());
        let good = cbor::encode(&of(&[0, 2, 5, 256]));
        for at in 0..good.len() {
            for byte in 0..=u8::MAX {
                let mut bad = good.clone();
                bad[at] = byte;
                Request::decode(&bad).ok();
                Reply::decode(&bad[..at]).ok();
            }
        }
    }
}
