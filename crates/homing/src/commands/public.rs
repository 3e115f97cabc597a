//! What the commands say about an agent on the public relays.

use homing_api::Client;
use homing_api::agent::Info;
use homing_home::config::{Layers, PublicServers};
use homing_types::{Ticket, UnverifiedRecord};

use super::config;
use crate::output;
use crate::session::Session;

/// Exists in a home whose user has seen the notice.
const NOTICE_FILE: &str = "public-notice";

/// Returns the agent's code, which it has while it uses a public relay.
pub(super) fn code(info: &Info) -> Option<String> {
    let ticket: Ticket = info.ticket.as_ref()?.parse().ok()?;
    let record = UnverifiedRecord::parse(&ticket.record).ok()?.verify_signature().ok()?;
    Some(record.pointer_key()?.to_string())
}

/// Returns what `public` stands for. A running daemon may have another environment than this command.
pub(super) async fn servers(session: &Session, daemon: Option<&Client>) -> Option<PublicServers> {
    let Some(daemon) = daemon else {
        return PublicServers::parse(&config::layers(session).ok()?).ok();
    };
    let mut layers = Layers::default();
    for setting in daemon.config().await.ok()?.values {
        if setting.key.starts_with("public.") {
            layers.flag(&setting.key, &config::plain(&setting.value)).ok()?;
        }
    }
    PublicServers::parse(&layers).ok()
}

/// Says whose servers the agent uses, once for each home and choice of servers.
pub(super) async fn announce(session: &Session, info: &Info) {
    let Some(servers) = servers(session, session.client().ok()).await else { return };
    let is_used = info.relays.iter().any(|link| link.relay.is_among(&servers.relays));
    if !is_used || session.out.format.is_json() {
        return;
    }
    let path = session.home.dir().join(NOTICE_FILE);
    let notice = servers.notice();
    if !std::fs::read_to_string(&path).is_ok_and(|seen| seen == notice) {
        output::inform(&format!("note: {notice}"));
        // A failure only repeats the notice.
        let _ = homing_home::config::replace_file(&path, &notice);
    }
}
