//! Downloads from a trusted peer that sends invalid data.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use bao_tree::io::sync::CreateOutboard;
use homing_api::documents::AddContentRequest;
use homing_api::documents::{ApproveRequest, FetchRequest, Fetched, HandshakeRequest};
use homing_api::{ApiError, Code};
use homing_content::content::tree::{Tree, groups};
use homing_content::content::wire::{Reply, Request, Source, read_frame, write_frame};
use homing_streams::streams::Stream;
use homing_testing::{WAIT_LIMIT, until_async};
use homing_types::ContentId;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;

use crate::node::Node;

const RETRY_WINDOW: Duration = Duration::from_secs(60);

/// Returns slightly more than 40 groups of data.
fn content() -> Vec<u8> {
    (0..40 * 16_384 + 1_000_u32).map(|n| (n / 3 % 253) as u8).collect()
}

fn tree(data: &[u8]) -> (ContentId, Arc<Tree>) {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(data).unwrap();
    let cid = ContentId(*bao_tree::blake3::hash(data).as_bytes());
    let mut tree = Tree::new(cid, data.len() as u64, file, tempfile::tempfile().unwrap());
    tree.pairs.init_from(data).unwrap();
    (cid, Arc::new(tree))
}

/// How a holder misbehaves.
#[derive(Clone, Copy, Debug)]
enum Lie {
    /// Flips one bit in the groups.
    Flip,
    /// Flips one bit in the size proof.
    FlipFirst,
    /// Misreports the size by this amount.
    Size(i64),
    /// Reports a different size on the second request.
    SecondSize,
    /// Appends an extra byte.
    More,
    /// Closes the stream halfway through.
    Less,
    /// Sends one byte per second to avoid the idle timeout.
    Trickle,
}

impl Lie {
    async fn tell(self, stream: &mut Stream, tree: &Tree, source: &Source) -> Option<()> {
        let frame = read_frame(stream).await.ok()??;
        let request = Request::decode(&frame).unwrap();
        let size = tree.pairs.tree.size();
        let mut bytes = Vec::new();
        tree.encode(&request.wanted(groups(size)).unwrap(), &mut bytes).unwrap();
        let first = request.groups.is_none();
        let claimed = match self {
            Lie::Size(more) => size.checked_add_signed(more).unwrap(),
            Lie::SecondSize if !first => size + 1,
            _ => size,
        };
        let half = bytes.len() / 2;
        match self {
            Lie::Flip if !first => bytes[half] ^= 4,
            Lie::FlipFirst if first => bytes[half] ^= 4,
            Lie::More if !first => bytes.push(0),
            Lie::Less if !first => bytes.truncate(half),
            _ => {}
        }
        write_frame(stream, &Reply::yes(claimed).naming(first.then_some(source))).await.ok()?;
        if matches!(self, Lie::Trickle) && !first {
            for byte in bytes {
                stream.write_all(&[byte]).await.ok()?;
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            return None;
        }
        stream.write_all(&bytes).await.ok()?;
        stream.shutdown().await.ok()
    }
}

struct Liar {
    node: Node,
    _home: TempDir,
}

impl Liar {
    async fn start(lie: Lie, tree: Arc<Tree>) -> Self {
        let home = tempfile::tempdir().unwrap();
        let node = start(&home, "liar", "content.serve", "false").await;
        let mut listener = node.shared.streams.listen_built_in("content");
        let source = Source { publisher: node.node_id(), audience: None };
        tokio::spawn(async move {
            while let Some(mut stream) = listener.accept().await {
                lie.tell(&mut stream, &tree, &source).await;
            }
        });
        Self { node, _home: home }
    }
}

async fn start(home: &TempDir, name: &str, key: &str, value: &str) -> Node {
    let builder = Node::builder().home(home.path()).name(name).set(key, value).without_api();
    builder.listen("127.0.0.1:0".parse().unwrap()).start().await.unwrap()
}

async fn establish_trust(asker: &Node, owner: &Node) {
    let peer = owner.ticket().await.unwrap();
    asker.add_peer(homing_api::peers::AddPeerRequest { peer }).await.unwrap();
    let (owner_id, me) = (owner.node_id().to_string(), asker.node_id().to_string());
    asker.handshake(HandshakeRequest::to(owner_id.clone())).await.unwrap();
    until_async("the request arrives", || owner.approve(ApproveRequest::of(me.clone()))).await;
    asker.trusted(&owner_id, RETRY_WINDOW).await.unwrap();
}

async fn fetch(node: &Node, request: FetchRequest) -> Result<Fetched, ApiError> {
    node.run_fetch(node.plan_fetch(request).await?).await
}

async fn fetch_from_liar(lie: Lie) -> (TempDir, Node, ContentId, Result<(), ApiError>) {
    let (cid, tree) = tree(&content());
    let liar = Liar::start(lie, tree).await;
    let home = tempfile::tempdir().unwrap();
    let node = start(&home, "fetcher", "log.level", "info").await;
    establish_trust(&node, &liar.node).await;
    let request = FetchRequest { what: cid.to_string(), ..FetchRequest::default() };
    // Do not wait out the retries after an interrupted transfer.
    let limit = if matches!(lie, Lie::Less) { Duration::from_secs(10) } else { WAIT_LIMIT };
    let fetched = match tokio::time::timeout(limit, fetch(&node, request)).await {
        Ok(fetched) => fetched.map(drop),
        Err(_) => Err(ApiError::new(Code::Timeout, "it is tried again and again")),
    };
    (home, node, cid, fetched)
}

#[tokio::test]
async fn a_holder_that_lies_is_named_and_another_one_completes_it() {
    let (home, node, cid, fetched) = fetch_from_liar(Lie::Flip).await;
    let error = fetched.unwrap_err();
    assert_eq!(error.code, Code::ContentInvalid, "{error:?}");
    let why = error.why.unwrap();
    assert!(why.contains("liar: it sent wrong"), "{why}");
    assert!(!node.shared.content.content_path(cid).exists());

    let honest_home = tempfile::tempdir().unwrap();
    let honest = start(&honest_home, "honest", "log.level", "info").await;
    let file = home.path().join("model.bin");
    std::fs::write(&file, content()).unwrap();
    let path = file.to_str().unwrap().to_owned();
    assert_eq!(
        honest.add_content(AddContentRequest { path, exclude: Vec::new() }).await.unwrap().cid,
        cid
    );
    establish_trust(&node, &honest).await;
    let from = vec!["liar".to_owned()];
    let request = FetchRequest { what: cid.to_string(), from, ..FetchRequest::default() };
    let fetched = fetch(&node, request).await.unwrap();
    let names = |peers: &[homing_api::peers::PeerSummary]| -> Vec<String> {
        peers.iter().map(|peer| peer.label()).collect()
    };
    assert_eq!(names(&fetched.blamed), ["liar"]);
    // Valid data from the bad holder is kept.
    assert_eq!(names(&fetched.from), ["liar", "honest"]);
    assert!(std::fs::read(&fetched.path).unwrap() == content());
}

#[tokio::test]
async fn every_lie_about_size_and_length_is_caught_before_anything_is_kept() {
    for lie in [Lie::FlipFirst, Lie::Size(1), Lie::Size(-1), Lie::Size(16_384), Lie::Size(1 << 45)]
    {
        let (home, _node, _, fetched) = fetch_from_liar(lie).await;
        // A short reply looks like an interrupted transfer.
        let code = fetched.unwrap_err().code;
        assert!([Code::ContentInvalid, Code::PeerOffline].contains(&code), "{lie:?}: {code}");
        assert!(!home.path().join("content").exists(), "{lie:?}");
    }
    let (.., fetched) = fetch_from_liar(Lie::SecondSize).await;
    assert_eq!(fetched.unwrap_err().code, Code::ContentInvalid);
}

#[tokio::test]
async fn an_answer_that_is_too_short_or_too_long_never_becomes_content() {
    let (_home, node, cid, fetched) = fetch_from_liar(Lie::More).await;
    assert_eq!(fetched.unwrap_err().code, Code::ContentInvalid);
    assert!(!node.shared.content.content_path(cid).exists());
    // Each retry delivers half of the remainder.
    let (_home, node, cid, fetched) = fetch_from_liar(Lie::Less).await;
    match fetched {
        Ok(()) => {
            assert!(std::fs::read(node.shared.content.content_path(cid)).unwrap() == content())
        }
        Err(error) => assert_eq!(error.code, Code::Timeout, "{error:?}"),
    }
}

#[tokio::test]
async fn a_holder_that_trickles_is_left_for_the_next_one() {
    let (cid, tree) = tree(&content());
    let liar = Liar::start(Lie::Trickle, tree).await;
    let homes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let node = start(&homes[0], "fetcher", "log.level", "info").await;
    let honest = start(&homes[1], "honest", "log.level", "info").await;
    let file = homes[1].path().join("model.bin");
    std::fs::write(&file, content()).unwrap();
    let path = file.to_str().unwrap().to_owned();
    honest.add_content(AddContentRequest { path, exclude: Vec::new() }).await.unwrap();
    establish_trust(&node, &liar.node).await;
    establish_trust(&node, &honest).await;
    let from = vec!["liar".to_owned()];
    let request = FetchRequest { what: cid.to_string(), from, ..FetchRequest::default() };
    // 650 KB at one byte a second would take a week.
    let fetched =
        tokio::time::timeout(2 * RETRY_WINDOW, fetch(&node, request)).await.unwrap().unwrap();
    assert!(std::fs::read(&fetched.path).unwrap() == content());
    assert!(fetched.from.iter().any(|peer| peer.label() == "honest") && fetched.blamed.is_empty());
}

#[test]
fn a_chain_of_references_has_a_limit() {
    let names: Vec<_> = (0..super::REFERENCE_DEPTH_MAX).map(|n| n.to_string()).collect();
    assert!(super::check_depth("model", &names[1..], "next").is_ok());
    let error = super::check_depth("model", &names, "next").unwrap_err();
    assert!(error.why.unwrap().contains("more than 32"));
}
