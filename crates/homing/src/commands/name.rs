//! `homing name`: lists peer names and manages aliases.

use clap::Subcommand;
use homing_api::peers::{AliasKind, AliasRequest, Aliases};
use homing_types::Name;

use super::{OK, Outcome};
use crate::render::Table;
use crate::session::Session;

/// List peer names and manage local aliases
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("name"))]
pub(crate) enum NameCommand {
    /// List aliases, remembered names and the names of trusted peers
    #[command(after_help = help_text!("name-list"))]
    List,
    /// Give a peer a local alias, which overrides claimed names
    #[command(after_help = help_text!("name-alias"))]
    Alias {
        /// The alias: lowercase letters, digits and hyphens
        name: Name,
        /// Name, address or node ID of the peer
        #[arg(required_unless_present = "remove", conflicts_with = "remove")]
        peer: Option<String>,
        /// Remove the alias
        #[arg(long)]
        remove: bool,
    },
}

pub(crate) async fn run(session: &Session, command: NameCommand) -> Outcome {
    match command {
        NameCommand::List => {
            let aliases = session.client()?.aliases().await?;
            let names = || aliases.names.iter().map(|n| n.name.to_string()).collect();
            session.out.result(&aliases, names, || text(&aliases));
        }
        NameCommand::Alias { name, peer, .. } => {
            let request = AliasRequest { name, peer };
            let done = session.client()?.set_alias(&request).await?;
            let (mark, name) = (session.out.mark(done.changed), &request.name);
            session.out.result(&done, Vec::new, || match &request.peer {
                Some(peer) => format!("{mark} {name} is an alias for {peer}\n"),
                None => format!("{mark} {name} is not an alias\n"),
            });
        }
    }
    Ok(OK)
}

fn text(aliases: &Aliases) -> String {
    Table::of(&aliases.names)
        .column("NAME", |entry| &entry.name)
        .column("ADDRESS", |entry| entry.peer.address)
        .column("NODE ID", |entry| entry.peer.node_id.fmt_short())
        .column("FROM", |entry| match entry.kind {
            AliasKind::Alias => "alias",
            AliasKind::Pin => "first use",
            AliasKind::Claim => "trusted peer",
        })
        .optional(&["ADDRESS"])
        .render_or("no names yet\n")
}
