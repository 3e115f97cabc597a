//! The `files` service, which uploads offered files.
//!
//! A peer can only request files that were offered to it, and never supplies a path.

use std::io::{self, SeekFrom};

use homing_core::io::{FileOffer, FileSource, MessageKind, Obstacle};
use homing_core::messages::wire::file_offer;
use homing_os::boxed;
use homing_streams::streams::Stream;
use homing_types::{MessageId, NodeId, Service};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};
use tokio::time::timeout;
use tracing::{debug, info};

use super::{
    ANSWER_BYTES, ANSWER_CHANGED, ANSWER_UNKNOWN, CHUNK_BYTES, Files, IDLE_TIMEOUT, REQUEST_BYTES,
    SERVED_MAX, SERVED_PER_PEER, modified_ns,
};

impl Files {
    /// Serves files until the node stops.
    #[boxed]
    pub async fn serve(self) {
        let listener = self.dialer.streams.listen_built_in(Service::FILES);
        listener.serve(SERVED_MAX, SERVED_PER_PEER, |stream| self.clone().upload(stream)).await;
    }

    async fn upload(self, stream: Stream) {
        stream.allow_lanes();
        let (peer, severed) = (stream.peer().fmt_short(), stream.severed());
        let served = tokio::select! { r = serve(&self, stream) => r, () = severed => Ok(()) };
        if let Err(error) = served {
            debug!(%peer, %error, "file upload interrupted");
        }
    }

    /// Looks up a pending file offer to this peer.
    async fn sent_file(
        &self,
        to: NodeId,
        id: MessageId,
    ) -> io::Result<Option<(FileOffer, FileSource)>> {
        let now = self.dialer.agent.now();
        let inspect = move |agent: &homing_core::Agent| {
            let (message, _) = agent.outgoing(id).filter(|(message, _)| message.to == to)?;
            let offer = file_offer(&message.parcel.body);
            let is_file = message.parcel.kind == MessageKind::File;
            let file = offer.filter(|_| is_file).zip(message.source.clone())?;
            Some(match agent.obstacle(now, message) {
                Some(Obstacle::PolicyDenied | Obstacle::ScopeDenied) => {
                    Err(io::Error::from(io::ErrorKind::PermissionDenied))
                }
                _ => Ok(file),
            })
        };
        // A stop or a denial must not answer "unknown": the receiver would discard the file.
        self.dialer.agent.query(inspect).await.map_err(io::Error::other)?.transpose()
    }
}

async fn serve(files: &Files, mut stream: Stream) -> io::Result<()> {
    let mut request = [0; REQUEST_BYTES];
    timeout(IDLE_TIMEOUT, stream.read_exact(&mut request)).await??;
    let (id, offset) = request.split_at(16);
    let id = MessageId(id.try_into().expect("16 bytes"));
    let offset = u64::from_be_bytes(offset.try_into().expect("8 bytes"));

    let Some((offer, source)) = files.sent_file(stream.peer(), id).await? else {
        return answer(stream, ANSWER_UNKNOWN).await;
    };
    let Some(mut file) = unchanged(&offer, &source).await.filter(|_| offset <= offer.size) else {
        info!(peer = %stream.peer().fmt_short(), "a file that was offered has changed");
        return answer(stream, ANSWER_CHANGED).await;
    };

    file.seek(SeekFrom::Start(offset)).await?;
    stream.write_all(&[ANSWER_BYTES]).await?;
    let mut at = offset;
    let mut buffer = vec![0; CHUNK_BYTES];
    while at < offer.size {
        let most = usize::try_from(offer.size - at).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
        let read = file.read(&mut buffer[..most]).await?;
        if read == 0 {
            break;
        }
        timeout(IDLE_TIMEOUT, stream.write_all(&buffer[..read])).await??;
        at += read as u64;
        files.message_state.note_fetched(id, at);
    }

    stream.finish(IDLE_TIMEOUT).await
}

async fn answer(mut stream: Stream, what: u8) -> io::Result<()> {
    stream.write_all(&[what]).await?;
    stream.finish(IDLE_TIMEOUT).await
}

/// Opens the file if its size and modification time still match. The receiver checks the hash.
async fn unchanged(offer: &FileOffer, source: &FileSource) -> Option<File> {
    let file = File::open(&source.path).await.ok()?;
    let metadata = file.metadata().await.ok()?;
    let same = metadata.len() == offer.size && modified_ns(&metadata) == source.modified_ns;
    (same && metadata.is_file()).then_some(file)
}
