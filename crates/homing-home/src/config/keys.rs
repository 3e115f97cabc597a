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
    "identity" Text "" "path of the key file; by default, identity.json in the home directory";
    "listen" Text ""
        "address on which to listen for QUIC (UDP) and lanes (TCP), such as 0.0.0.0:41641; by default, any free port";
    "public_address" Text ""
        "HOST:PORT at which other networks reach this agent; by default, the agent learns it from its peers";
    "relays" List "" "relays to connect to: URLs printed by `homing relay serve`, or `public`";
    "peers" List "" "peers through which to find other agents, each a ticket or ADDRESS@HOST:PORT";
    "ephemeral" Bool "false" "join fleets as a member that disappears from their lists soon after it stops";
    "publish_addresses" Bool "false" "include this agent's IP addresses in its record, which anyone can read";
    "multicast_dns" Bool "true"
        "use multicast DNS to find a peer that has stopped answering and that no relay leads to, and let \
         peers on the local network find this agent in the same way";
    "services" List ""
        "services to list in this agent's record, such as mcp or 8080; listing one grants no access to it";
    "expose" List "" "services to expose at every start, each as NAME=TARGET, such as web=8080";
    "forward" List "" "local ports that the daemon forwards, each as LOCAL=PEER/SERVICE [--shared], \
        such as 5432=db/postgres";
    "card" Text "" "file with an agent card to sign and publish at every start";
    "processes.max" Number "128"
        "maximum number of processes that exposed commands may run at once; each stream or MCP session takes one";
    "processes.max_per_peer" Number "64"
        "maximum number of processes that exposed commands may run at once for one peer";
    "transport.congestion" Text "auto"
        "congestion control: bbr3, cubic, newreno, or auto to choose by the path's latency";
    "transport.port_prediction" Bool "true"
        "predict ports to cross symmetric NATs; both peers must enable it, and trust each other";
    "transport.tcp" Bool "true" "move busy streams to direct TCP connections; both peers must enable it";
    "record_lifetime" Text "24h"
        "how long this agent's record is valid, 1m to 24h; a running agent renews it before it expires";
    "drain.grace" Text "25s" "how long running requests may take to finish when the agent stops, 0s to 10m";
    "join.wait" Text "2m" "how long an agent that starts with a join code waits for the fleet to admit it";
    "log.level" Text "info" "how much to log: error, warn, info, debug, trace, or directives such as info,iroh=debug";
    "public.relays" List
        "https://use1-1.relay.n0.iroh.link/,https://usw1-1.relay.n0.iroh.link/,\
         https://euc1-1.relay.n0.iroh.link/,https://aps1-1.relay.n0.iroh.link/"
        "URLs of the iroh relays to use with `--relay public`";
    "public.lookup" Text "https://dns.iroh.link/pkarr"
        "URL of the pkarr server at which agents on the public relays look each other up";
    "relay.enabled" Bool "false" "run a relay, which forwards packets for other agents";
    "relay.listen" Text "[::]:3340" "TCP address on which the relay listens";
    "relay.quic_port" Number "7842"
        "first of the relay's two UDP ports for QUIC address discovery; 0 selects any free pair";
    "relay.cert" Text ""
        "PEM file with the relay's certificate chain; by default, the relay uses a self-signed certificate";
    "relay.key" Text "" "PEM file with the private key of relay.cert";
    "relay.hostname" Text "" "public host name or IP address of the relay";
    "relay.public_url" Text "" "URL at which agents reach the relay, if it is behind a proxy or a mapped port";
    "relay.plain_http" Bool "false" "serve the relay without TLS, for a proxy that ends TLS";
    "relay.access" Text "open"
        "who may use the relay: open (anyone) or allow (only those in relay.allow or relay.fleets)";
    "relay.allow" List "" "node IDs of the agents that may use the relay if its access is restricted";
    "relay.fleets" List ""
        "IDs of the fleets whose members may use the relay; if any is listed, other agents must be in relay.allow";
    "relay.rate_limit_bytes_per_second" Number "0" "bandwidth limit for each client of the relay; 0 means no limit";
    "dht.enabled" Bool "true" "take part in the distributed hash table";
    "dht.mode" Text "kademlia"
        "routing mode: kademlia, cluster, or auto to use the mode that the agent in dht.network_key chooses";
    "dht.network_key" Text "" "node ID of the agent that chooses the mode when dht.mode is auto";
    "dht.decide" Bool "false"
        "choose the whole network's mode from its measured size and churn; set this only on the agent in \
         dht.network_key";
    "dht.decide_after_seconds" Number "600"
        "how long the measurements must favour the other mode before dht.decide switches, 10 to 86400";
    "dht.cluster_size" Number "64" "number of members above which a cluster splits, 8 to 256";
    "dht.server" Text "auto"
        "whether to store records and answer lookups for others: always, never, or auto, which normally \
         does so once peers can reach this agent";
    "dht.open" Bool "false" "in a fleet without a relay, share the DHT and members' addresses with outsiders";
    "dht.k" Number "20" "number of nodes that store each record, and of contacts in each bucket, 2 to 40";
    "dht.alpha" Number "3" "number of requests that a lookup sends at once, 1 to 10";
    "dht.republish_interval_seconds" Number "3600"
        "how often this agent stores its record in the DHT again, from 60 to dht.expiry_seconds";
    "dht.expiry_seconds" Number "86400"
        "how long this agent's record stays in the DHT unless it is renewed, 60 to 86400; it also limits \
         record_lifetime";
    "attest.respond" Bool "true" "answer attestation challenges from trusted peers";
    "attest.tcti" Text ""
        "how to reach the TPM, such as swtpm:port=2321; by default, $TPM2TOOLS_TCTI, or else device:/dev/tpmrm0";
    "attest.tpm_authorities" List "" "files with the CA certificates of trusted TPM manufacturers";
    "attest.azure_url" Text ""
        "URL of Azure's metadata service, from which a TDX machine on Azure gets its quotes; by default, \
         the service is not contacted";
    "attest.refresh" Bool "false"
        "let the daemon download collateral, such as certificates and revocation lists, from Intel, AMD and NVIDIA";
    "attest.intel_url" Text "" "URL from which to download Intel's collateral; by default, Intel's own service";
    "attest.amd_url" Text "" "URL from which to download AMD's certificates and CRLs; by default, AMD's own service";
    "attest.nvidia_rim_url" Text ""
        "URL from which to download NVIDIA's reference measurements; by default, NVIDIA's own service";
    "attest.nvidia_ocsp_url" Text ""
        "URL of the OCSP responder for NVIDIA's certificates; by default, NVIDIA's own service";
    "audit.enabled" Bool "true" "keep an audit log in the home directory";
    "audit.bytes_max" Number "1073741824" "maximum size of the audit log on disk, in bytes";
    "audit.keepers" List ""
        "up to four agents that store copies of the audit log, each a name, an address or `relay`; by \
         default, a relay that the fleet trusts";
    "audit.place" Text ""
        "label for this host in a new audit log; by default, the host name if audit.keepers is set, and otherwise none";
    "audit.keep" Bool "false"
        "store copies of the audit logs of trusted peers and members; unless this is set to false, a \
         relay also does so for the fleets that trust it";
    "audit.keep_bytes_per_agent" Number "67108864"
        "maximum size of the copies of one other agent's audit logs, in bytes";
    "audit.keep_bytes_max" Number "1073741824" "maximum size of the copies of all other agents' audit logs, in bytes";
    "audit.keep_days" Number "90"
        "when the space for copies is full, delete those that have had no new entry for this many days";
    "audit.witnesses" List ""
        "witnesses that cosign the audit log: members by name, or external C2SP witnesses as URL#VKEY";
    "audit.anchor.kind" Text ""
        "where to anchor the audit log: evm (a chain) or rfc3161 (a time-stamp authority); by default, it \
         is not anchored";
    "audit.anchor.url" Text "" "JSON-RPC endpoint of a chain node, or URL of a time-stamp authority";
    "audit.anchor.contract" Text "" "address of the anchor contract: 0x and 40 hexadecimal digits";
    "audit.anchor.chain_id" Number "0" "chain ID that the endpoint must report, such as 11155111";
    "audit.anchor.key_file" Text "" "file with the private key of the account that pays for anchors, mode 0600";
    "audit.anchor.keystore" Text "" "Web3 keystore of that account, mode 0600, to use instead of audit.anchor.key_file";
    "audit.anchor.passphrase_file" Text "" "file with the keystore's passphrase, mode 0600";
    "audit.anchor.mode" Text "checkpoint"
        "what to anchor: checkpoint (only the log's latest checkpoint) or update (also each new version \
         of a reference)";
    "audit.anchor.batch" Number "100" "maximum number of updates in one transaction; a value above 500 counts as 500";
    "audit.anchor.interval" Text "10m"
        "how long to pause once everything that was waiting has been anchored, 1s or more";
    "audit.anchor.max_fee_gwei" Number "50" "maximum fee per unit of gas, in gwei";
    "audit.anchor.max_gas" Number "16000000" "gas limit per transaction";
    "audit.anchor.confirmations" Number "0"
        "number of confirmations that an anchor needs; 0 means to wait until the chain marks its block as final";
    "audit.anchor.start_block" Number "0"
        "first block to search for a log's earlier anchors; 0 means the block at the time when that log began";
    "audit.anchor.ca_file" Text "" "PEM file with the certificates of the time-stamp authority or its issuers";
    "calls.enabled" Bool "true" "keep a log of calls in the home directory";
    "calls.max_bytes" Number "134217728" "maximum size of the call log on disk, in bytes, 262144 or more";
    "calls.max_age" Text "30d" "how long calls are kept, 1s to 3650d";
    "gossip.enabled" Bool "true" "exchange records with trusted peers and public neighbours";
    "gateway.enabled" Bool "true"
        "run the gateway, through which local programs call other agents by URL, HTTP proxy or SOCKS5";
    "gateway.listen" Text ""
        "loopback TCP address of the gateway; by default, 127.0.0.1:7420 for a machine's first agent, and \
         another port for each further one";
    "gateway.mesh_only" Bool "false" "let the gateway's proxies reach only agents, and refuse all other hosts";
    "console.listen" Text ""
        "loopback TCP address of the web console, such as 127.0.0.1:7421; by default, the console takes a \
         free port when you open it";
    "dns.listen" Text ""
        "UDP and TCP address of a DNS server for NAME.agent.internal, such as 127.0.0.1:5354; by default, none runs";
    "dns.scope" Text "trusted" "which names the DNS server resolves: trusted (this agent and its trusted peers) or all";
    "tun.enabled" Bool "false" "create a network interface that routes to trusted peers; requires CAP_NET_ADMIN";
    "tun.name" Text "homing0" "name of the network interface";
    "tun.mtu" Number "1280" "MTU of the network interface in bytes, 1280 to 1500";
    "messages.file_bytes_max" Number "1073741824" "maximum size of a file that a peer may send to this agent, in bytes";
    "messages.unasked_bytes_max" Number "16777216"
        "maximum size of a sent file that is downloaded at once, in bytes; a larger one waits until you \
         run `homing recv`";
    "references.lifetime" Text "7d"
        "how long a new reference lasts after its owner last ran, 30s to 366d; the default, 7d, is a \
         special value with which the reference lasts until it is withdrawn";
    "references.keep" List ""
        "other agents' references to keep available while their owners are away, such as agent-b/planner/state or k51…";
    "references.keep_for_trusted" Bool "true"
        "act as a keeper, which stores a reference and its content, for trusted peers that ask";
    "content.serve" Bool "true" "serve stored content to peers that have access to it";
    "content.max_bytes" Number "10737418240" "storage limit for published and fetched content, in bytes";
    "metrics.listen" Text ""
        "TCP address at which to serve /metrics for Prometheus, such as 127.0.0.1:7401; by default, they \
         are not served";
    "otlp.endpoint" Text ""
        "OTLP/HTTP receiver for the spans of calls, such as http://127.0.0.1:4318; by default, no spans are sent";
    "otlp.headers" Text "" "secret headers to send to otlp.endpoint, each as NAME=VALUE, separated by commas";
    "registry.enabled" Bool "false" "serve an HTTP registry of agents";
    "registry.listen" Text "127.0.0.1:7400" "TCP address on which the registry listens";
    "registry.database" Text ""
        "URL of a PostgreSQL database, as postgres://USER@HOST/DATABASE; by default, the registry uses \
         SQLite in the home directory";
    "registry.public_url" Text ""
        "URL at which clients reach the registry; by default, http:// and the address in registry.listen";
    "registry.title" Text "Homing registry" "the registry's title in catalogues";
    "registry.peers" List ""
        "URLs of other registries that this one copies and searches over HTTP; they do not copy it in return";
    "registry.publish" List ""
        "members of the registry's fleets that it also shows to outsiders: tag:TAG, or * for all";
    "registry.cors_origins" List ""
        "web origins that may read the registry's responses, such as vscode-file://vscode-app, or * for all";
    "registry.allowed_hosts" List "" "Host headers to accept besides localhost, IP addresses and the public URL";
    "registry.trusted_proxies" List "" "addresses or ranges of proxies whose X-Forwarded-For header is trusted";
    "registry.rate_per_second" Number "100" "maximum number of requests a second from one IP address; 0 means no limit";
    "registry.card_networks" List "" "private networks that agent cards may be fetched from, such as 10.0.0.0/8";
    "trust.lifetime" Text ""
        "how long handshakes and approvals last unless you pass --expires, such as 30d; by default, until \
         they are revoked";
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
