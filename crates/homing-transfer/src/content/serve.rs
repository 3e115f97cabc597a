//! The `content` service, which uploads stored content.
//!
//! The core checks trust and scope before a stream gets here. If a group fails verification, the
//! stream is reset before that group and the file is marked partial.

use std::io::{self, ErrorKind, Write};
use std::sync::Arc;

use bao_tree::io::EncodeError;
use homing_base::{ContentId, Service};
use homing_streams::streams::Stream;
use homing_system::shares::Shares;
use homing_system::{boxed, task};
use tokio::time::timeout;
use tracing::debug;

use super::Content;
use super::limits::{IDLE_TIMEOUT, SERVED_PER_PEER};
use super::pipe::{PipeWriter, pipe};
use super::tree::{Tree, groups};
use super::wire::{BUSY, NOT_HERE, Reply, Request, read_frame, write_frame};

impl Content {
    /// Serves content until the node stops.
    #[boxed]
    pub async fn serve(self: Arc<Self>) {
        let mut listener = self.dialer.streams.listen_built_in(Service::CONTENT);
        let slots = self.serving.clone();
        let shares = Shares::of(SERVED_PER_PEER);
        while let Some(mut stream) = listener.accept().await {
            let permit = shares.take(stream.peer()).zip(slots.clone().try_acquire_owned().ok());
            let role = self.clone();
            task::spawn_in(stream.span(), async move {
                let (peer, severed) = (stream.peer().fmt_short(), stream.severed());
                let served = tokio::select! {
                    served = serve(&role, &mut stream, permit.is_some()) => served,
                    () = severed => Err(io::Error::other("trust has ended")),
                };
                if let Err(error) = served {
                    debug!(%peer, %error, "content upload interrupted");
                    stream.abort();
                }
                drop(permit);
            });
        }
    }
}

async fn serve(role: &Arc<Content>, stream: &mut Stream, has_permit: bool) -> io::Result<()> {
    stream.allow_lanes();
    let frame = timeout(IDLE_TIMEOUT, read_frame(stream)).await??;
    let request = Request::decode(&frame.unwrap_or_default()).map_err(io::Error::other)?;
    if !has_permit {
        role.counts.busy.add(1);
        return refuse(stream, BUSY).await;
    }
    let (content, cid) = (role.clone(), request.cid);
    let whole = task::blocking(move || content.store.whole(cid)).await?;
    let Some(tree) = whole else { return refuse(stream, NOT_HERE).await };
    let size = tree.pairs.tree.size();
    let wanted = request.wanted(groups(size));
    let wanted = wanted.ok_or_else(|| io::Error::other("the requested range is invalid"))?;
    write_frame(stream, &Reply::yes(size)).await?;
    role.counts.served.add(1);
    send(role, stream, request.cid, tree, wanted).await?;
    stream.finish(IDLE_TIMEOUT).await
}

async fn refuse(stream: &mut Stream, why: u32) -> io::Result<()> {
    write_frame(stream, &Reply::no(why)).await?;
    stream.finish(IDLE_TIMEOUT).await
}

/// Sends groups with their proofs, verifying them on a blocking thread.
async fn send(
    role: &Arc<Content>,
    stream: &mut Stream,
    cid: ContentId,
    tree: Tree,
    wanted: Vec<(u64, u64)>,
) -> io::Result<()> {
    let (pieces, mut made) = pipe();
    let encoding = tokio::task::spawn_blocking(move || {
        let mut to = PipeWriter::new(pieces);
        let encoded = tree.encode(&wanted, &mut to);
        encoded.and_then(|()| to.flush().map_err(EncodeError::Io))
    });
    while let Some(piece) = made.recv().await {
        let bytes = piece.len() as u64;
        timeout(IDLE_TIMEOUT, stream.write_piece(piece)).await??;
        role.counts.served_bytes.add(bytes);
    }
    match encoding.await.map_err(io::Error::other)? {
        Ok(()) => Ok(()),
        Err(error) => {
            if is_damage(&error) {
                super::on_damaged(role, cid).await;
            }
            Err(error.into())
        }
    }
}

/// Returns whether the error means that the stored file is corrupt.
fn is_damage(error: &EncodeError) -> bool {
    match error {
        EncodeError::ParentHashMismatch(_) | EncodeError::LeafHashMismatch(_) => true,
        EncodeError::Io(e) => e.kind() == ErrorKind::UnexpectedEof,
        _ => false,
    }
}
