//! `homing record`: signs records for agents that use a registry but run no daemon.
//!
//! Such a record would supersede a daemon's, so signing is refused while one is running.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use homing_api::hint::shell_path;
use homing_api::keys::KeyCertificate;
use homing_api::{ApiError, Code, HOMING, Stamp};
use homing_home::identity_file;
use homing_home::store::Store;
use homing_os::clock;
use homing_registry::cards::{Card, WELL_KNOWN_PATH};
use homing_registry::proof::{Heartbeat, OwnerProof};
use homing_types::limits::{RECORD_BYTES_MAX, RECORD_LIFETIME_MAX};
use homing_types::record::CardRef;
use homing_types::time::parse_duration;
use homing_types::{
    Address, AgentRecord, IdentityKey, InstanceId, Mono, Name, NodeId, Now, PublicKey, Record, Seq,
    Service, UnverifiedRecord, Wall,
};
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::card::{hex, location, read, read_text, save};
use super::{OK, Outcome, key};
use crate::output;
use crate::render::{certificate_fields, fields, listed};
use crate::session::Session;

/// Create, inspect and withdraw signed records without a daemon
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("record"))]
pub(crate) enum RecordCommand {
    /// Sign a record
    #[command(after_help = help_text!("record-new"))]
    New(NewArgs),
    /// Decode a record and check its signature and lifetime
    #[command(after_help = help_text!("record-show"))]
    Show {
        /// The record, or - for standard input
        file: PathBuf,
    },
    /// Sign a tombstone that withdraws this identity's record
    #[command(after_help = help_text!("record-withdraw"))]
    Withdraw {
        #[command(flatten)]
        sign: SignArgs,
        /// Use a sequence number above this value (to replace a future-dated record)
        #[arg(long, default_value_t = 0, value_name = "SEQUENCE")]
        after: u64,
    },
    /// Sign a heartbeat to show that this agent is alive
    #[command(after_help = help_text!("record-heartbeat"))]
    Heartbeat(SignArgs),
    /// Sign a proof of ownership to include in an agent's card
    #[command(after_help = help_text!("record-vouch"))]
    Vouch {
        /// The agent's node ID
        agent: NodeId,
        /// The only name that the agent may claim
        #[arg(long)]
        name: Option<Name>,
        /// How long the proof is valid
        #[arg(long, default_value = "2160h", value_parser = parse_duration, value_name = "DURATION")]
        lifetime: Duration,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SignArgs {
    /// Output file [default: standard output]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct NewArgs {
    #[command(flatten)]
    sign: SignArgs,
    /// The name to claim
    #[arg(long)]
    name: Option<Name>,
    /// A search tag; may be repeated
    #[arg(long = "tag", value_name = "WORD")]
    tags: Vec<String>,
    /// A service to advertise; may be repeated
    #[arg(long = "service", value_name = "SERVICE")]
    services: Vec<Service>,
    /// Agent card whose digest to include in the record
    #[arg(long, value_name = "FILE")]
    card: Option<PathBuf>,
    /// URL of the card [default: served through the agent's tunnel]
    #[arg(long, requires = "card", value_parser = location)]
    url: Option<String>,
    /// How long the record is valid
    #[arg(long, default_value = "24h", value_parser = parse_duration, value_name = "DURATION")]
    lifetime: Duration,
    /// Use a sequence number above this value (to replace a future-dated record)
    #[arg(long, default_value_t = 0, value_name = "SEQUENCE")]
    after: u64,
}

/// The `homing.record/v1` output.
#[derive(Debug, Serialize)]
struct RecordView {
    schema: &'static str,
    node_id: NodeId,
    address: Address,
    public_key: PublicKey,
    sequence: u64,
    issued: Stamp,
    expires: Stamp,
    valid: bool,
    withdrawn: bool,
    name: Option<Name>,
    tags: Vec<String>,
    services: Vec<Service>,
    card: Option<CardView>,
    attestation: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<KeyCertificate>,
    bytes: usize,
    sha256: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
}

#[derive(Debug, Serialize)]
struct CardView {
    url: String,
    sha256: String,
}

pub(crate) async fn run(session: &Session, command: RecordCommand) -> Outcome {
    match command {
        RecordCommand::New(args) => new(session, args).await,
        RecordCommand::Show { file } => show(session, &file),
        RecordCommand::Withdraw { sign, after } => withdraw(session, &sign, Seq(after)).await,
        RecordCommand::Heartbeat(args) => heartbeat(session, &args).await,
        RecordCommand::Vouch { agent, name, lifetime } => {
            vouch(session, agent, name, lifetime).await
        }
    }
}

async fn new(session: &Session, args: NewArgs) -> Outcome {
    let key = signer(session).await?;
    let wall = clock::wall();
    let mut content = blank(&key, Seq(args.after).next(wall), wall);
    if args.lifetime > RECORD_LIFETIME_MAX {
        return Err(ApiError::new(Code::Usage, "a record's lifetime cannot exceed 24 hours")
            .hint("use --lifetime 24h and renew the record before it expires"));
    }
    content.expires = wall.after(args.lifetime);
    content.name = args.name;
    content.tags = args.tags;
    content.services = args.services;

    if let Some(file) = &args.card {
        let card = Card::parse(&read_text(file)?).map_err(|e| {
            let message = format!("{} is not a valid agent card", file.display());
            ApiError::new(Code::Usage, message)
                .why(e.to_string())
                .hint(format!("homing card lint {}", shell_path(file)))
        })?;
        let url = args.url.unwrap_or_else(|| WELL_KNOWN_PATH.to_owned());
        if url.starts_with('/') {
            output::inform(
                "note: without a daemon, send the card to a registry along with the record, \
                 or pass a web URL to --url",
            );
        }
        content.card = Some(CardRef { url, sha256: card.sha256() });
    }

    let record = content.sign(&key).map_err(|e| unsigned(&e))?;
    deliver(session, &record, args.sign.to.as_deref())
}

async fn withdraw(session: &Session, args: &SignArgs, after: Seq) -> Outcome {
    let key = signer(session).await?;
    let wall = clock::wall();
    let mut content = blank(&key, after.next(wall), wall);
    content.withdrawn = Some(true);
    let record = content.sign(&key).map_err(|e| unsigned(&e))?;
    deliver(session, &record, args.to.as_deref())
}

async fn heartbeat(session: &Session, args: &SignArgs) -> Outcome {
    let key = key::own(session).await?;
    let bytes = Heartbeat::sign(&key, clock::wall());
    let Some(file) = &args.to else { return raw(&bytes) };
    save(file, &bytes)?;
    let file = file.display().to_string();
    let made = serde_json::json!({
        "schema": "homing.heartbeat/v1", "node_id": key.node_id(), "file": file,
    });
    session.finish(&made, || vec![file.clone()], || format!("✓ {file}\n"))
}

async fn vouch(
    session: &Session,
    agent: NodeId,
    name: Option<Name>,
    lifetime: Duration,
) -> Outcome {
    let key = key::own(session).await?;
    let issued = clock::wall();
    let expires = issued.after(lifetime);
    let proof = OwnerProof { owner: key.public(), agent, name, issued, expires };
    let signed = proof
        .sign(&key)
        .map_err(|e| ApiError::new(Code::Usage, "the proof cannot be signed").why(e.to_string()))?;
    let text = data_encoding::BASE64URL_NOPAD.encode(&signed);
    let made = serde_json::json!({
        "schema": "homing.owner_proof/v1", "owner": key.node_id(), "agent": agent,
        "expires": Stamp(expires), "owner_proof": text,
    });
    session.finish(&made, || vec![text.clone()], || format!("{text}\n"))
}

fn show(session: &Session, file: &Path) -> Outcome {
    let bytes = read(file)?;
    let invalid = |code, e: &dyn std::fmt::Display| {
        ApiError::new(code, format!("{} does not verify", file.display())).why(e.to_string())
    };
    let record = UnverifiedRecord::parse(&bytes)
        .and_then(UnverifiedRecord::verify_signature)
        .map_err(|e| invalid(Code::SignatureInvalid, &e))?;
    let view = RecordView::of(&record, None);
    let valid = view.valid;
    session.out.result(&view, || vec![view.node_id.to_string()], || view.text());
    Ok(if valid { OK } else { Code::RecordExpired.exit() })
}

fn deliver(session: &Session, record: &Record, to: Option<&Path>) -> Outcome {
    let Some(file) = to else { return raw(record.bytes()) };
    save(file, record.bytes())?;
    let view = RecordView::of(record, Some(file.display().to_string()));
    session.finish(&view, || vec![view.node_id.to_string()], || view.text())
}

fn raw(bytes: &[u8]) -> Outcome {
    if std::io::stdout().is_terminal() {
        return Err(ApiError::new(Code::Usage, "refusing to write binary data to a terminal")
            .hint("use --to FILE, or pipe the output"));
    }
    output::print_bytes(bytes);
    Ok(OK)
}

/// Loads the key, unless a daemon in this home is using it.
async fn signer(session: &Session) -> Result<IdentityKey, ApiError> {
    let key = key::own(session).await?;
    key::expect_current(&session.home, &key)?;
    let owner = || Store::owner(&session.home.database()).ok().flatten();
    if session.home.holder().is_some() && owner() == Some(key.node_id()) {
        return Err(ApiError::new(Code::IdentityInUse, "a running daemon is using this identity")
            .why("a new record would supersede the daemon's and make it unreachable")
            .hint(format!("run `{HOMING} down` first, or choose another key with --identity")));
    }
    Ok(key)
}

/// Creates a record with a random instance ID, so the agent can be found but not dialled.
fn blank(key: &IdentityKey, sequence: Seq, wall: Wall) -> AgentRecord {
    let nobody = InstanceId(identity_file::generate().public().0);
    AgentRecord::new(key.public(), nobody, sequence, wall)
}

fn unsigned(error: &homing_types::RecordError) -> ApiError {
    ApiError::new(Code::Usage, "cannot sign this record").why(error.to_string()).hint(format!(
        "a record can have at most {RECORD_BYTES_MAX} bytes, 20 tags and 16 services"
    ))
}

impl RecordView {
    fn of(record: &Record, file: Option<String>) -> Self {
        let now = Now { mono: Mono(0), wall: clock::wall() };
        let node_id = record.node_id();
        Self {
            schema: "homing.record/v1",
            node_id,
            address: Address::of(&node_id),
            public_key: record.public_key,
            sequence: record.sequence.0,
            issued: Stamp(record.issued),
            expires: Stamp(record.expires),
            valid: record.is_retirement() || record.check_lifetime(now).is_ok(),
            withdrawn: record.is_withdrawn(),
            name: record.name.clone(),
            tags: record.tags.clone(),
            services: record.services.clone(),
            attestation: record.attestation.map(|digest| hex(&digest)),
            card: record
                .card
                .as_ref()
                .map(|card| CardView { url: card.url.clone(), sha256: hex(&card.sha256) }),
            certificate: record.certificate().map(Into::into),
            bytes: record.bytes().len(),
            sha256: hex(&Sha256::digest(record.bytes())),
            file,
        }
    }

    fn text(&self) -> String {
        let state = match (self.withdrawn, self.valid) {
            (true, _) => "withdrawn",
            (false, true) => "✓ signature  ✓ valid",
            (false, false) => "✓ signature  ✗ expired, or from the future",
        };
        let card = self.card.as_ref().map(|c| format!("{}  SHA-256 {}", c.url, c.sha256));
        let pairs = vec![
            ("node ID", self.node_id.to_string()),
            ("address", self.address.to_string()),
            ("name", listed(&self.name)),
            ("state", state.to_owned()),
            ("sequence", self.sequence.to_string()),
            ("expires", self.expires.to_string()),
            ("tags", listed(&self.tags)),
            ("services", listed(&self.services)),
            ("card", listed(card)),
            ("evidence", listed(&self.attestation)),
            ("bytes", self.bytes.to_string()),
        ];
        fields(&[pairs, certificate_fields(self.certificate.as_ref())].concat())
    }
}
