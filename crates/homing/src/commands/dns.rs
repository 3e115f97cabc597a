//! `homing dns`: prints the resolver configuration for `agent.internal`.
//!
//! It never edits system files, because an unexpected resolver change is hard to debug.

use std::net::SocketAddr;

use clap::{Args, Subcommand, ValueEnum};
use homing_api::{ApiError, Code, HOMING};
use serde::Serialize;

use super::{Outcome, config};
use crate::output;
use crate::session::Session;

/// The forward zone and the reverse zone of `fd00::/8`.
const ZONES: [&str; 2] = ["agent.internal", "d.f.ip6.arpa"];
/// The default DNS port.
const PORT: u16 = 53;

/// Resolve agent names through DNS
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("dns"))]
pub(crate) enum DnsCommand {
    /// Print the resolver configuration for agent names
    #[command(after_help = help_text!("dns-setup"))]
    Setup(SetupArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SetupArgs {
    /// Print the configuration without applying it
    #[arg(long, required = true)]
    print: bool,
    /// The resolver to configure
    #[arg(long = "for", value_enum, default_value_t, value_name = "RESOLVER")]
    resolver: Resolver,
}

/// The supported split-DNS resolvers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Resolver {
    #[default]
    SystemdResolved,
    Dnsmasq,
    Macos,
}

/// The JSON output, `homing.dns_setup/v1`.
#[derive(Debug, Serialize)]
struct Setup {
    schema: &'static str,
    /// The address of the daemon's DNS server.
    listen: SocketAddr,
    /// The configuration files to create.
    files: Vec<File>,
    /// The command that applies them.
    command: &'static str,
    /// A command that tests the setup.
    check: String,
}

#[derive(Debug, Serialize)]
struct File {
    path: String,
    text: String,
}

pub(crate) async fn run(session: &Session, command: DnsCommand) -> Outcome {
    let DnsCommand::Setup(SetupArgs { resolver, .. }) = command;
    let setup = setup(resolver, listen(session).await?);
    let bare = || setup.files.iter().map(|f| f.text.trim_end().to_owned()).collect();
    session.finish(&setup, bare, || text(&setup))
}

/// Returns the running daemon's DNS address, or else the configured one.
async fn listen(session: &Session) -> Result<SocketAddr, ApiError> {
    if let Ok(info) = session.client()?.info().await
        && let Some(listen) = info.dns
    {
        return Ok(listen);
    }
    let configured = config::resolved(session, &Vec::new())?.dns.listen;
    let configured = configured.filter(|listen| listen.port() != 0);
    if let Some(listen) = configured {
        output::inform(&format!("note: nothing is listening on {listen} yet: {HOMING} restart"));
    }
    configured.ok_or_else(|| {
        ApiError::new(Code::NotFound, "this daemon is not serving DNS")
            .why(format!("dns.listen is not set, or its port is unavailable; see {HOMING} status"))
            .hint(format!("{HOMING} config set dns.listen 127.0.0.1:5354, then: {HOMING} restart"))
    })
}

fn setup(resolver: Resolver, listen: SocketAddr) -> Setup {
    let (ip, port) = (listen.ip(), listen.port());
    let (files, command) = match resolver {
        Resolver::SystemdResolved => (
            vec![File {
                path: "/etc/systemd/resolved.conf.d/homing.conf".to_owned(),
                text: format!(
                    "[Resolve]\nDNS={listen}\nDomains={}\n",
                    ZONES.map(|z| format!("~{z}")).join(" ")
                ),
            }],
            "sudo systemctl restart systemd-resolved",
        ),
        Resolver::Dnsmasq => (
            vec![File {
                path: "/etc/dnsmasq.d/homing.conf".to_owned(),
                text: ZONES.map(|zone| format!("server=/{zone}/{ip}#{port}\n")).concat(),
            }],
            "sudo systemctl restart dnsmasq",
        ),
        Resolver::Macos => (
            ZONES
                .map(|zone| File {
                    path: format!("/etc/resolver/{zone}"),
                    text: format!("nameserver {ip}\nport {port}\n"),
                })
                .into(),
            "sudo killall -HUP mDNSResponder",
        ),
    };

    let port = if port == PORT { String::new() } else { format!(" -p {port}") };
    let check = format!("dig @{ip}{port} AAAA NAME.{}", ZONES[0]);
    Setup { schema: "homing.dns_setup/v1", listen, files, command, check }
}

fn text(setup: &Setup) -> String {
    let files: String = setup.files.iter().map(|f| format!("# {}\n{}\n", f.path, f.text)).collect();
    format!("{files}# then: {}\n# check: {}\n", setup.command, setup.check)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_resolver_gets_its_own_syntax() {
        let of = |resolver, listen: &str| text(&setup(resolver, listen.parse().unwrap()));
        let resolved = of(Resolver::SystemdResolved, "127.0.0.1:5354");
        assert!(
            resolved
                .contains("[Resolve]\nDNS=127.0.0.1:5354\nDomains=~agent.internal ~d.f.ip6.arpa\n")
        );
        assert!(of(Resolver::SystemdResolved, "[::1]:5354").contains("DNS=[::1]:5354\n"));
        assert!(
            of(Resolver::Dnsmasq, "127.0.0.1:5354")
                .contains("server=/agent.internal/127.0.0.1#5354\n")
        );
        let macos = of(Resolver::Macos, "127.0.0.1:5354");
        assert!(
            macos.contains("# /etc/resolver/agent.internal\nnameserver 127.0.0.1\nport 5354\n")
        );
        assert!(macos.contains("dig @127.0.0.1 -p 5354 AAAA"));
    }
}
