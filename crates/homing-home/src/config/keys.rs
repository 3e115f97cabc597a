//! The name, type, default and description of every configuration key.

use strsim::levenshtein;

use super::value::{Value, from_shell};

/// The type of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A string.
    Text,
    /// `true` or `false`.
    Bool,
    /// A non-negative integer.
    Number,
    /// A list of strings; separated by commas in the environment and on the command line.
    List,
}

/// The definition of a setting.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The dotted name, such as `relay.listen`.
    pub name: &'static str,
    /// The type of the value.
    pub kind: Kind,
    /// The default as text, or empty if there is none.
    pub default: &'static str,
    /// A one-line description.
    pub about: &'static str,
}

macro_rules! keys {
    ($($name:literal $kind:ident $default:literal $about:literal;)*) => {
        /// All keys, in the order in which `homing config list` shows them.
        pub const KEYS: &[Key] =
            &[$(Key { name: $name, kind: Kind::$kind, default: $default, about: $about }),*];
    };
}

keys! {
    "name" Text "" "the agent's name, a DNS label such as my-agent";
    "identity" Text "" "path of the key file; unset: identity.json in the home directory";
    "listen" Text "" "address for QUIC (UDP) and lanes (TCP), such as 0.0.0.0:41641; unset: any free port";
    "public_address" Text "" "HOST:PORT at which other networks reach this agent; unset: learnt from peers";
    "relays" List "" "relay URLs printed by `homing relay serve`, or `public`";
    "peers" List "" "peers to join through: tickets or ADDRESS@HOST:PORT";
    "ephemeral" Bool "false" "join fleets as a member that disappears from lists soon after it stops";
    "publish_addresses" Bool "false" "include direct IP addresses in the public record";
    "multicast_dns" Bool "true" "ask the local network for silent peers that no relay leads to, and answer peers there";
    "services" List "" "services to advertise, such as mcp or 8080";
    "expose" List "" "services to expose from the start, each as NAME=TARGET, such as web=8080";
    "forward" List "" "local ports that the daemon forwards, each as LOCAL=PEER/SERVICE [--shared], \
        such as 5432=db/postgres";
    "card" Text "" "file with the agent card to sign and publish from the start";
    "processes.max" Number "128" "processes that exposed commands may run at once, one for each stream or MCP session";
    "processes.max_per_peer" Number "64" "how many of those processes may run for one peer";
    "transport.congestion" Text "auto" "congestion control: auto (chosen by latency), bbr3, cubic or newreno";
    "transport.port_prediction" Bool "true" "predict ports to cross symmetric NATs; both trusted peers must enable it";
    "transport.tcp" Bool "true" "move busy streams to direct TCP connections; both peers must enable it";
    "record_lifetime" Text "24h" "lifetime of the published record, 1m to 24h";
    "drain.grace" Text "25s" "how long running requests may take to finish when the agent stops, 0s to 10m";
    "join.wait" Text "2m" "how long a start with a join code waits for the fleet to admit the agent";
    "log.level" Text "info" "error, warn, info, debug, trace, or directives";
    "public.relays" List
        "https://use1-1.relay.n0.iroh.link/,https://usw1-1.relay.n0.iroh.link/,\
         https://euc1-1.relay.n0.iroh.link/,https://aps1-1.relay.n0.iroh.link/"
        "the plain iroh relays that `--relay public` stands for";
    "public.lookup" Text "https://dns.iroh.link/pkarr" "the pkarr server at which the users of those relays meet";
    "relay.enabled" Bool "false" "relay packets for other agents";
    "relay.listen" Text "[::]:3340" "TCP address of the relay";
    "relay.quic_port" Number "7842" "first of two UDP ports for QUIC address discovery; 0: any free pair";
    "relay.cert" Text "" "PEM certificate chain; unset: a self-signed certificate";
    "relay.key" Text "" "PEM private key of relay.cert";
    "relay.hostname" Text "" "public host name or IP address of the relay";
    "relay.public_url" Text "" "URL of the relay behind a proxy or a mapped port";
    "relay.plain_http" Bool "false" "serve the relay without TLS, for a proxy that ends TLS";
    "relay.access" Text "open" "who may use the relay: open (anyone) or allow (only relay.allow)";
    "relay.allow" List "" "node IDs that may use the relay";
    "relay.fleets" List "" "IDs of fleets whose members may use the relay; if set, others need relay.allow";
    "relay.rate_limit_bytes_per_second" Number "0" "bandwidth limit per client; 0: no limit";
    "dht.enabled" Bool "true" "take part in the distributed hash table";
    "dht.mode" Text "kademlia" "routing mode: kademlia, cluster, or auto (follow dht.network_key)";
    "dht.network_key" Text "" "node ID of the agent that chooses the mode when dht.mode is auto";
    "dht.decide" Bool "false" "choose the mode from measured size and churn; only for the dht.network_key agent";
    "dht.decide_after_seconds" Number "600" "how long a condition must persist before the mode changes, 10 to 86400";
    "dht.cluster_size" Number "64" "number of members above which a cluster splits, 8 to 256";
    "dht.server" Text "auto" "serve others: auto (once peers have reached it), always, never";
    "dht.open" Bool "false" "in a fleet without a relay, share the DHT and members' addresses with outsiders";
    "dht.k" Number "20" "replication factor and bucket size";
    "dht.alpha" Number "3" "requests in flight per lookup, 1 to 10";
    "dht.republish_interval_seconds" Number "3600" "how often this agent republishes its record, 60 or more";
    "dht.expiry_seconds" Number "86400" "how long a record outlasts its agent, 60 to 86400";
    "attest.respond" Bool "true" "answer attestation challenges from trusted peers";
    "attest.tcti" Text "" "how to reach the TPM, such as swtpm:port=2321; unset: $TPM2TOOLS_TCTI or device:/dev/tpmrm0";
    "attest.tpm_authorities" List "" "files with the CA certificates of trusted TPM manufacturers";
    "attest.azure_url" Text ""
        "Azure's metadata service, which a TDX machine there asks for quotes; unset: never asked";
    "attest.refresh" Bool "false" "let the daemon download collateral from Intel, AMD and NVIDIA";
    "attest.intel_url" Text "" "source of Intel collateral; unset: Intel's service";
    "attest.amd_url" Text "" "source of AMD certificates and CRLs; unset: AMD's service";
    "attest.nvidia_rim_url" Text "" "source of NVIDIA reference measurements; unset: NVIDIA's service";
    "attest.nvidia_ocsp_url" Text "" "OCSP responder for NVIDIA certificates; unset: NVIDIA's service";
    "audit.enabled" Bool "true" "keep an audit log in the home directory";
    "audit.bytes_max" Number "1073741824" "maximum size of the audit log on disk, in bytes";
    "audit.keepers" List "" "up to four log keepers, each a name, an address or `relay`; unset: a trusted relay";
    "audit.place" Text "" "what a new audit log calls this host; unset: the host name, if audit.keepers is set";
    "audit.keep" Bool "false" "keep the audit logs of trusted peers and members; unset: only as a trusted relay";
    "audit.keep_bytes_per_agent" Number "67108864" "maximum size of the copies of one agent's logs, in bytes";
    "audit.keep_bytes_max" Number "1073741824" "maximum size of all copies of audit logs, in bytes";
    "audit.keep_days" Number "90" "days after its last entry for which a full log keeper spares a copy";
    "audit.witnesses" List "" "who cosigns the audit log: members by name, or external C2SP witnesses as URL#VKEY";
    "audit.anchor.kind" Text "" "where to anchor the audit log: evm or rfc3161; unset: disabled";
    "audit.anchor.url" Text "" "JSON-RPC endpoint of a chain node, or URL of a time-stamp authority";
    "audit.anchor.contract" Text "" "address of the anchor contract: 0x and 40 hexadecimal digits";
    "audit.anchor.chain_id" Number "0" "chain ID that the endpoint must report, such as 11155111";
    "audit.anchor.key_file" Text "" "file with the account's private key, mode 0600";
    "audit.anchor.keystore" Text "" "instead of key_file: Web3 keystore of the account, mode 0600";
    "audit.anchor.passphrase_file" Text "" "file with the keystore's passphrase, mode 0600";
    "audit.anchor.mode" Text "checkpoint"
        "what to anchor: checkpoint (the latest one) or update (also every reference update)";
    "audit.anchor.batch" Number "100" "most updates in one transaction; more than 500 count as 500";
    "audit.anchor.interval" Text "10m" "pause after anchoring all that waited, 1s or more";
    "audit.anchor.max_fee_gwei" Number "50" "maximum fee per unit of gas, in gwei";
    "audit.anchor.max_gas" Number "16000000" "gas limit per transaction";
    "audit.anchor.confirmations" Number "0" "confirmations required for an anchor; 0: wait for finality";
    "audit.anchor.start_block" Number "0"
        "first block to search for lost anchors; 0: the one at which the log began";
    "audit.anchor.ca_file" Text "" "PEM certificates of the time-stamp authority or its issuers";
    "calls.enabled" Bool "true" "keep a log of calls in the home directory";
    "calls.max_bytes" Number "134217728" "maximum size of the call log on disk, in bytes, 262144 or more";
    "calls.max_age" Text "30d" "how long calls are kept, 1s to 3650d";
    "gossip.enabled" Bool "true" "exchange records with trusted peers and public neighbours";
    "gateway.enabled" Bool "true" "serve programs on this machine: paths, HTTP proxy and SOCKS5 on one loopback port";
    "gateway.listen" Text "" "loopback TCP address; unset: 127.0.0.1:7420, or a port of its own for a second agent";
    "gateway.mesh_only" Bool "false" "restrict the gateway's proxies to agents and refuse other hosts";
    "console.listen" Text ""
        "loopback TCP address of the web console, such as 127.0.0.1:7421; unset: a free port on demand";
    "dns.listen" Text "" "UDP and TCP address for serving NAME.agent.internal, such as 127.0.0.1:5354; unset: disabled";
    "dns.scope" Text "trusted" "names that DNS resolves: trusted (this agent and trusted peers) or all";
    "tun.enabled" Bool "false" "create a network interface that routes to trusted peers; requires CAP_NET_ADMIN";
    "tun.name" Text "homing0" "name of the network interface";
    "tun.mtu" Number "1280" "MTU of the network interface in bytes, 1280 to 1500";
    "messages.file_bytes_max" Number "1073741824" "maximum size of a file accepted from a peer";
    "messages.unasked_bytes_max" Number "16777216" "larger files are not downloaded until you run `homing recv`";
    "references.lifetime" Text "7d" "the default of publish --lifetime, 30s to 366d; 7d stands for forever";
    "references.keep" List "" "other agents' references to keep alive, such as agent-b/planner/state or k51…";
    "references.keep_for_trusted" Bool "true" "keep references and their content when trusted peers request it";
    "content.serve" Bool "true" "serve stored content to peers that have access to it";
    "content.max_bytes" Number "10737418240" "storage limit for published and fetched content, in bytes";
    "metrics.listen" Text "" "TCP address that serves /metrics for Prometheus, such as 127.0.0.1:7401; unset: off";
    "otlp.endpoint" Text "" "OTLP/HTTP receiver for the spans of calls, such as http://127.0.0.1:4318; unset: off";
    "otlp.headers" Text "" "secret headers for otlp.endpoint, as NAME=VALUE with commas between them";
    "registry.enabled" Bool "false" "serve an HTTP registry of agents";
    "registry.listen" Text "127.0.0.1:7400" "TCP address of the registry";
    "registry.database" Text "" "postgres://USER@HOST/DATABASE; unset: SQLite in the home";
    "registry.public_url" Text "" "public URL of the registry; unset: derived from registry.listen";
    "registry.title" Text "Homing registry" "the registry's title in catalogues";
    "registry.peers" List "" "URLs of registries to copy and search without joining them";
    "registry.publish" List "" "members of the registry's fleets that anyone may see: tag:TAG, or * for all";
    "registry.cors_origins" List "" "origins that may read the responses, such as vscode-file://vscode-app, or *";
    "registry.allowed_hosts" List "" "Host headers to accept besides localhost, IP addresses and the public URL";
    "registry.trusted_proxies" List "" "addresses or ranges of proxies whose X-Forwarded-For header is trusted";
    "registry.rate_per_second" Number "100" "requests per second per client IP; 0: no limit";
    "registry.card_networks" List "" "private networks that agent cards may be fetched from, such as 10.0.0.0/8";
    "trust.lifetime" Text "" "default lifetime of handshakes and approvals, such as 30d; unset: until revoked";
}

impl Key {
    /// Looks up a key by name.
    #[must_use]
    pub fn find(name: &str) -> Option<&'static Key> {
        KEYS.iter().find(|key| key.name == name)
    }

    /// Suggests the key that a misspelt `name` most likely refers to.
    #[must_use]
    pub fn nearest(name: &str) -> Option<&'static str> {
        let name = &name.to_ascii_lowercase();
        // The flag that sets `name` is `--hostname`.
        if name == "hostname" {
            return Some("name");
        }
        let last = name.rsplit('.').next().unwrap_or(name);
        let candidates = KEYS.iter().map(|key| {
            let own_last = key.name.rsplit('.').next().unwrap_or(key.name);
            let whole = levenshtein(name, key.name);
            (whole.min(levenshtein(last, own_last) + 1), whole, key.name)
        });
        let (distance, _, nearest) = candidates.min()?;
        (distance <= 1 + name.len() / 4).then_some(nearest)
    }

    /// Returns the key's environment variable, such as `HOMING_RELAY_LISTEN`.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("HOMING_{}", self.name.replace('.', "_").to_ascii_uppercase())
    }

    /// Returns the parsed default, if there is one.
    #[must_use]
    pub fn default_value(&self) -> Option<Value> {
        match self.default {
            "" if self.kind == Kind::List => Some(Value::List(Vec::new())),
            "" => None,
            text => Some(self.parse(text).expect("the defaults have the right kind")),
        }
    }

    /// Parses a value from the environment or the command line.
    #[must_use]
    pub fn parse(&self, text: &str) -> Option<Value> {
        // An environment file saved on Windows leaves a carriage return in every value.
        let text = text.trim();
        if let Some(value) = from_shell(self.name, text) {
            return Some(value);
        }

        match self.kind {
            Kind::Text => Some(Value::Text(text.to_owned())),
            Kind::Bool => match text.to_ascii_lowercase().as_str() {
                "true" | "1" | "yes" | "on" => Some(Value::Bool(true)),
                "false" | "0" | "no" | "off" => Some(Value::Bool(false)),
                _ => None,
            },
            Kind::Number if self.name.ends_with("_seconds") => {
                let duration = homing_types::time::parse_duration(text).ok()?;
                (duration.subsec_nanos() == 0).then_some(Value::Number(duration.as_secs()))
            }
            Kind::Number => text.parse().ok().map(Value::Number),
            Kind::List if self.name == "peers" => {
                Some(Value::List(homing_os::spelling::peer_list(text)))
            }
            Kind::List => {
                let parts = text.split([',', ' ', '\n']).map(str::trim).filter(|p| !p.is_empty());
                Some(Value::List(parts.map(str::to_owned).collect()))
            }
        }
    }
}

impl Kind {
    /// Describes the type for an error message.
    #[must_use]
    pub fn expected(self) -> &'static str {
        match self {
            Kind::Text => "a string",
            Kind::Bool => "true or false",
            Kind::Number => "a whole number, 0 or more",
            Kind::List => "a list of strings",
        }
    }
}

/// Returns the entry of `names` closest to `text`, if it is close enough to be a typo.
pub fn nearest<'n>(text: &str, names: impl Iterator<Item = &'n str>) -> Option<&'n str> {
    let (distance, nearest) = names.map(|name| (levenshtein(text, name), name)).min()?;
    (distance < text.len() && distance <= 1 + text.len() / 4).then_some(nearest)
}
