//! The `content` service, which uploads stored content.
//!
//! The core checks trust and scope before a stream gets here, and [`super::passing`] checks the
//! content. If a group fails verification, the stream is reset before that group and the file is
//! marked partial.

use std::io::{self, ErrorKind, Write};
use std::sync::Arc;

use bao_tree::io::EncodeError;
use homing_core::io::Holding;
use homing_os::shares::Shares;
use homing_os::{boxed, task};
use homing_streams::streams::Stream;
use homing_types::{NodeId, Service};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::limits::{
    CLEARANCE_TIME, IDLE_TIMEOUT, REQUESTS_MAX, SERVED_PER_PEER, TAKEN_MAX, TAKEN_PER_PEER,
};
use super::passing::{Ask, Refusal};
use super::pipe::{PipeWriter, pipe};
use super::role::Content;
use super::store::shelves::Shelves;
use super::tree::{groups, is_lost};
use super::wire::{
    BUSY, NOT_HERE, QUEUED, Reply, Request, Source, denial, frame, read_frame, write_frame,
};

/// The limits on what peers ask for at once.
struct Slots {
    uploads: Arc<Shares>,
    versions: Arc<Shares>,
    all_versions: Semaphore,
}

impl Content {
    /// Serves content until the node stops.
    #[boxed]
    pub async fn serve(self: Arc<Self>) {
        let mut listener = self.dialer.streams.listen_built_in(Service::CONTENT);
        let slots = Arc::new(Slots {
            uploads: Shares::of(SERVED_PER_PEER),
            versions: Shares::of(TAKEN_PER_PEER),
            all_versions: Semaphore::new(TAKEN_MAX),
        });
        while let Some(stream) = listener.accept().await {
            let role = self.clone();
            let slots = slots.clone();
            task::spawn_in(stream.span(), async move {
                let peer = stream.peer().fmt_short();
                let severed = stream.severed();
                let mut stream = tokio::sync::Mutex::new(stream);
                let served = tokio::select! {
                    served = serve(&role, &mut stream, &slots) => served,
                    () = severed => Err(io::Error::other("trust has ended")),
                };
                if let Err(error) = served {
                    debug!(%peer, %error, "content transfer interrupted");
                    stream.into_inner().abort();
                }
            });
        }
    }
}

async fn serve(
    role: &Arc<Content>,
    lent: &mut tokio::sync::Mutex<Stream>,
    slots: &Slots,
) -> io::Result<()> {
    let stream = lent.get_mut();
    let peer = stream.peer();
    let permit =
        slots.uploads.take(peer).and_then(|it| Some((it, role.serving.try_acquire().ok()?)));
    stream.allow_lanes();
    let first = read_request(stream).await?.ok_or(ErrorKind::UnexpectedEof)?;

    // A version to keep has slots of its own, so it must not occupy one for uploads.
    if let Some(keep) = first.keep {
        drop(permit);
        let permit = slots.versions.take(peer).zip(slots.all_versions.try_acquire().ok());
        return role.answer_keep(lent, first.cid, *keep, permit.is_some()).await;
    }

    if let Some(theirs) = &first.audience {
        drop(permit);
        return role.answer_swap(stream, theirs).await;
    }
    if let Some(alias) = first.alias {
        return role.answer_alias(stream, Holding(alias), first.name.as_deref()).await;
    }
    if let Some(owner) = first.recall {
        stream.annotate(|call| call.method = Some("list".to_owned()));
        if let (Some(true), Some(name)) = (first.versions, &first.name) {
            return role.answer_versions(stream, owner, name).await;
        }
        return role.answer_recall(stream, owner, first.name).await;
    }

    let root = first.within.unwrap_or(first.cid);
    role.record_content(stream, "fetch", Some(root), role.label_naming(root)).await;
    if permit.is_none() {
        role.counts.busy.add(1);
        return refuse(stream, BUSY).await;
    }
    upload(role, stream, first).await
}

async fn upload(role: &Arc<Content>, stream: &mut Stream, first: Request) -> io::Result<()> {
    let (peer, within) = (stream.peer(), first.within.unwrap_or(first.cid));
    let crowd = first.crowd.filter(|_| role.store.shelves.locate(first.cid).is_some());
    let mut requests = vec![first];
    while requests.len() < REQUESTS_MAX
        && let Some(request) = read_request(stream).await?
    {
        requests.push(request);
    }

    // The publisher is asked before the crowd, so that a peer who gets nothing takes no seat.
    let content = requests.iter().map(|request| request.cid).collect();
    let ask = Ask { peer, endpoint: stream.endpoint(), within, content, kept_for: None };
    let publisher = match role.clear(&ask).await {
        Ok(publisher) => publisher,
        Err(refusal) => {
            withhold(stream, refusal).await?;
            return stream.finish(IDLE_TIMEOUT).await;
        }
    };

    let seat = match crowd.map(|crowd| role.crowds.enter(crowd, peer)) {
        Some(None) => return refuse(stream, QUEUED).await,
        seat => seat.flatten(),
    };

    // An upload can take long, and the publisher may change its mind meanwhile.
    let on_sent = |bytes| seat.iter().for_each(|seat| seat.note_sent(bytes));
    tokio::select! {
        sent = send(role, stream, requests, publisher, on_sent) => sent?,
        refusal = until_denied(role, &ask) => {
            record_refusal(stream, refusal);
            return Err(io::Error::other("the publisher no longer allows it"));
        }
    }
    stream.finish(IDLE_TIMEOUT).await
}

async fn until_denied(role: &Arc<Content>, ask: &Ask) -> Refusal {
    loop {
        sleep(CLEARANCE_TIME).await;
        if let Some(refusal) = role.clear(ask).await.err().filter(|it| it.code != NOT_HERE) {
            return refusal;
        }
    }
}

fn record_refusal(stream: &Stream, refusal: Refusal) {
    let Some(code) = denial(refusal.code) else { return };
    stream.annotate(|call| call.refuse(code, &refusal.rule.unwrap_or_else(|| "publisher".into())));
}

/// Answers requests with a refusal.
pub(super) async fn withhold(stream: &mut Stream, refusal: Refusal) -> io::Result<()> {
    let reply = Reply::no(refusal.code);
    record_refusal(stream, refusal);
    write_frame(stream, &reply).await
}

pub(super) async fn read_request(stream: &mut Stream) -> io::Result<Option<Request>> {
    let frame = timeout(IDLE_TIMEOUT, read_frame(stream)).await??;
    frame.map(|frame| Request::decode(&frame).map_err(io::Error::other)).transpose()
}

async fn refuse(stream: &mut Stream, why: u32) -> io::Result<()> {
    write_frame(stream, &Reply::no(why)).await?;
    stream.finish(IDLE_TIMEOUT).await
}

/// Answers requests until one is refused, and verifies the groups on a blocking thread.
pub(super) async fn send(
    role: &Arc<Content>,
    stream: &mut Stream,
    requests: Vec<Request>,
    publisher: NodeId,
    on_sent: impl Fn(u64),
) -> io::Result<()> {
    let mut source = None;
    if requests.first().is_some_and(Request::asks_for_source) {
        let peer = stream.peer();
        source = Some(role.source(publisher, peer).await.map_err(io::Error::other)?);
    }

    let (pieces, mut made) = pipe();
    let content = role.clone();
    let encoding = tokio::task::spawn_blocking(move || {
        let mut to = PipeWriter::new(pieces);
        for (index, request) in requests.iter().enumerate() {
            match answer(&content.store.shelves, request, source.take().as_ref(), &mut to) {
                Ok(true) => content.counts.served.add(u64::from(index == 0)),
                Ok(false) => break,
                Err(error) => {
                    if is_damage(&error) {
                        content.on_damaged(request.cid);
                    }
                    return Err(error.into());
                }
            }
        }
        to.flush()
    });

    // If this loop fails, the pipe closes, and that stops the thread too.
    while let Some(piece) = made.recv().await {
        let bytes = piece.len() as u64;
        timeout(IDLE_TIMEOUT, stream.write_piece(piece)).await??;
        role.counts.served_bytes.add(bytes);
        on_sent(bytes);
    }

    encoding.await.map_err(io::Error::other)?
}

/// Writes one answer, and returns whether the content was there.
fn answer(
    shelves: &Shelves,
    request: &Request,
    source: Option<&Source>,
    to: &mut PipeWriter,
) -> Result<bool, EncodeError> {
    let Some(tree) = shelves.whole(request.cid)? else {
        to.write_all(&frame(&Reply::no(NOT_HERE)))?;
        return Ok(false);
    };
    let size = tree.pairs.tree.size();
    let wanted = request.wanted(groups(size));
    let wanted = wanted.ok_or_else(|| io::Error::other("the requested range is invalid"))?;
    to.write_all(&frame(&Reply::yes(size).naming(source)))?;
    tree.encode(&wanted, to).map(|()| true)
}

/// Returns whether the error means that the stored file is corrupt.
fn is_damage(error: &EncodeError) -> bool {
    match error {
        EncodeError::ParentHashMismatch(_) | EncodeError::LeafHashMismatch(_) => true,
        EncodeError::Io(e) => is_lost(e),
        _ => false,
    }
}
