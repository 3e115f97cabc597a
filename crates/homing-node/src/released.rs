//! The released paths of items that live in internal crates.
//!
//! Each name is listed, so that nothing becomes promised because an internal crate makes it `pub`.

/// Feeds the audit log into the anchor journal and adds the resulting evidence to proofs.
pub mod anchoring {
    pub use homing_proof::anchoring::deploy;
    pub use homing_proof::anchoring::{
        Anchoring, AnchoringError, add_anchors, journal_path, read_authorities, update_of,
    };
}

/// The attestation role: presents this agent's evidence and verifies that of its peers.
pub mod attestation {
    #[allow(deprecated, reason = "a released name")]
    pub use homing_proof::attestation::measure;

    /// Exported evidence, which anyone can verify without a daemon or a network.
    pub mod bundle {
        pub use homing_proof::attestation::bundle::{Bundle, VerifiedBundle, Witness};
    }
}

/// User-facing errors of the audit log, shared by the local API and the command line.
pub mod audit_error {
    pub use homing_proof::audit::error::{broken, io_code, read_error};
}

/// Collects the history of an agent from this home, and from its keepers and witnesses.
pub mod audit_history {
    pub use homing_proof::audit::history::gather::from_files;
}

/// Proves that one call is in a batch, and checks such a proof (`spec/23-calls.md`).
pub mod call_proof {
    pub use homing_calls::proof::{CallProofError, verify};
}

/// Finds calls in the log's files.
pub mod call_query {
    pub use homing_calls::query::Filter;
}

/// Child processes that run in their own process group, so that their children exit with them.
pub mod child {
    pub use homing_system::child::{Group, Output, Program, UNREAD_BYTES_MAX};
}

/// The only file that reads time.
pub mod clock {
    pub use homing_system::clock::{Clock, since_boot, wall};
}

/// Layered configuration that tracks the origin of every value.
pub mod config {
    #[allow(deprecated, reason = "released names")]
    pub use homing_home::config::{
        AnchorConfig, AnchorKind, AuditConfig, Config, ConfigError, ContentConfig, DhtConfig,
        DhtServer, DnsConfig, DnsScope, GatewayConfig, GossipConfig, Layers, LogConfig,
        MessagesConfig, Origin, ReferencesConfig, RegistryConfig, RegistryDatabase, RelayAccess,
        RelayConfig, SavedFlags, Setting, TrustConfig, TunConfig, Value, contract, replace_file,
        set, validate,
    };

    /// The name, type, default and description of every configuration key.
    pub mod keys {
        pub use homing_home::config::keys::{KEYS, Key, Kind};
    }

    /// `proxy.json`: the proxy and certificate variables of the last `homing up`, for later starts.
    pub mod outbound {
        pub use homing_home::config::outbound::{effective, save, saved};
    }

    /// Detects misspelt `HOMING_*` environment variables.
    pub mod variables {
        pub use homing_home::config::variables::{
            OWNER_SECRET, RESTARTED, ROLLBACK, ROOT_PASSPHRASE, SECRETS, is_unknown, suggestion,
        };
    }
}

/// Atomic writes, free disk space, and the reserve that is kept for the database and logs.
pub mod disk {
    pub use homing_system::disk::{Disk, size_text};
}

/// Fleets in the shell: key files, signing, joining and relay admission.
pub mod fleet {
    pub use homing_fleet::{
        Admin, Daemon, Delivery, Import, Keyring, Plan, PolicyReview, Receipt, describe_conflict,
        expect_fleet,
    };

    /// Joining a fleet with an OIDC token instead of a shared secret. See `spec/25-oidc.md`.
    pub mod oidc {
        pub use homing_fleet::oidc::{
            Application, IssuerRule, JoinCode, TOKEN_FILE_VARIABLE, TOKEN_VARIABLE, TrustIssuer,
            Trusted,
        };

        /// Verifies a JSON Web Token with `jsonwebtoken`, whose signatures `ring` checks.
        pub mod jwt {
            pub use homing_fleet::oidc::jwt::{KeySet, UnverifiedJwt};
        }

        /// The messages between workloads, relays and signers, and the encryption that hides a token from
        /// everyone but one signing key.
        pub mod wire {
            pub use homing_fleet::oidc::wire::{Parcel, Reply, Request};
        }
    }

    /// Parses and prints a fleet's policy as TOML.
    pub mod policy_file {
        pub use homing_fleet::policy_file::{BYTES_MAX, parse, print, warnings};
    }

    /// Reads invitation tokens, and joins and publishes while a node starts.
    pub mod startup {
        pub use homing_fleet::compat::environment_token;
        #[doc(hidden)]
        pub use homing_fleet::startup::stage_offer;
        pub use homing_fleet::startup::{
            Credential, JOIN_FILE_VARIABLE, JOIN_VARIABLE, environment_credential,
            environment_file, has_left, has_left_fleet, is_outdated, is_settled, is_spent,
            is_superseded, parse_token, read_credential, read_token, stage, token_file, unstage,
        };
    }

    /// Watches the files that tokens came from, and joins with a newer token when one appears there.
    pub mod token_files {
        pub use homing_fleet::token_files::{has_served, remember};
    }

    /// The text form in which a fleet's signed notices are stored and carried between machines.
    pub mod update {
        pub use homing_fleet::update::{BYTES_MAX, decode, encode};
    }
}

/// Health conditions, as shown by `status`, `doctor` and the API.
pub mod health {
    pub use homing_home::health::{Health, ITEMS, Item};
}

/// The agent's home directory (`$HOMING_HOME`) and the lock that limits it to one daemon.
pub mod home {
    pub use homing_home::home::{Home, HomeError, HomeLock, SOCKET_PATH_BYTES_MAX, TEMPORARY_MARK};
}

/// Creates and reads key files, in the formats of `homing_base::identity` and
/// `key_format`.
pub mod identity_file {
    pub use homing_home::identity_file::{
        IdentityFileError, create, generate, load, load_for_import, mount_warning, parse,
        random_seed,
    };
}

/// JSON with comments and trailing commas.
#[doc(hidden)]
pub mod jsonc {
    pub use homing_system::jsonc::{JSONC, strip_comments};
}

/// Ed25519 private keys written by other tools: OpenSSH, and PKCS#8 (RFC 8410) as PEM or DER.
pub mod key_format {
    pub use homing_home::key_format::KeyFormatError;
}

/// Logging as JSON lines to `daemon.log` or stderr. Key types never print their secrets.
pub mod logs {
    pub use homing_system::logs::{FILE_BYTES_MAX, FILES_KEPT, LogFile, LogLine, LogTarget, init};
}

/// The MCP formats that `homing mcp` and the daemon's Streamable HTTP bridge share.
#[doc(hidden)]
pub mod mcp {

    /// The request headers of Streamable HTTP.
    pub mod headers {
        pub use crate::compat::wire::{mirrored, stateless_version};
        pub use homing_mcp::headers::{SESSION_ID, VERSION, field_value};
    }

    /// Finds MCP tool calls, A2A tasks and their outcomes in bytes that pass by.
    pub mod observe {
        pub use crate::compat::observe::{Observer, Seen};
        pub use homing_mcp::observe::{Framing, Refusal, TEXT_BYTES_MAX, is_encoded};
    }

    /// Byte-level scans of JSON that `serde_json` rejects or that is too large to hold.
    pub mod scan {
        pub use crate::compat::outline::{OUTLINE_BYTES_MAX, Outline};
        pub use homing_mcp::scan::replace_lone_surrogates;
    }

    /// JSON-RPC messages and their framing on stdio: one message or batch per line.
    pub mod wire {
        pub use crate::compat::wire::{Frame, Message, read_frame};
        pub use homing_mcp::wire::{
            CALL_TOOL, CANCELLED, HEADER_MISMATCH, INITIALIZE, INITIALIZED, INVALID_PARAMS,
            INVALID_REQUEST, LIST_TOOLS, LISTEN, MESSAGE_BYTES_MAX, METHOD_NOT_FOUND, PARSE_ERROR,
            too_large,
        };
        pub use homing_streams::lines::write_line;
    }
}

/// Makes text safe to show, for everything that the command line prints and the daemon logs.
pub mod printable {
    pub use homing_system::printable::escape;
}

/// The relay role: forwards encrypted packets for endpoints that cannot connect directly.
pub mod relay {
    pub use crate::released::transport::relay_pass as pass;
    pub use homing_relay::{
        RelayAccess, RelayConfig, RelayCounts, RelayError, RelayServer, RelayTls,
    };

    /// Access control for the relay: open, or limited to a list of node IDs and fleets.
    pub mod access {
        pub use homing_relay::access::RelayAccess;
    }

    /// The relay's TLS certificate, either supplied by the operator or self-signed.
    pub mod certificate {
        pub use homing_relay::certificate::{CERTIFICATE_FILE, RelayTls};
    }
}

/// The reason for a stream reset, sent to the peer as the QUIC error code (`spec/06-stream.md`).
pub mod reset {
    pub use homing_transport::reset::ResetCause;
}

/// The list of services that a peer may use, served over HTTP on the built-in `card` service.
pub mod service_list {
    pub use homing_streams::service_list::{TIMEOUT, describe, fetch, fetch_with_protocol};
}

/// Per-peer quotas, so that one peer cannot take every slot. The caller enforces the total.
pub mod shares {
    pub use homing_system::shares::{Share, Shares};
}

/// Normalises names, addresses and tickets as people type or paste them.
pub mod spelling {
    pub use homing_system::spelling::{hostname, is_tag, peer};
}

/// The agent's durable state in SQLite, with one writer and one transaction per batch.
pub mod store {
    pub use homing_home::store::{
        Contents, SCHEMA_VERSION, Store, StoreCounts, StoreError, log_is_damaged, losses, peek,
        peek_record, verify, verify_pages, verify_registry,
    };
}

/// Tracks listeners, open application streams and the outcomes of closed ones.
pub mod streams {
    pub use homing_streams::streams::{BACKLOG_MAX, Listener, OUTCOMES_MAX, Stream};
}

/// The service's side of systemd's protocols: `sd_notify(3)`, the watchdog and credentials.
pub mod systemd {
    pub use homing_system::systemd::{
        UNIT_VARIABLE, credential, is_launchd_job, is_service, notify,
    };
}

/// Reads user-supplied text files, up to a size limit, in the encodings of `homing_base::text`.
pub mod text_file {
    pub use homing_system::text_file::{SAVE_AS_UTF_8, TextFileError, read};
}

/// Carries out the core's connection decisions using iroh.
pub mod transport {
    pub use homing_transport::{
        ALPN_MESH, ALPN_STREAM, Congestion, IncomingStream, MessageBytes, OpenedStream, PathView,
        Proxy, StreamError, StreamHeader, Transport, TransportConfig, TransportError,
        TransportEvent, Via, WellKnown,
    };

    /// The state of the relays in use.
    pub mod health {
        pub use homing_transport::health::RelayHealth;
    }

    /// Transport limits and timeouts.
    pub mod limits {
        #[allow(deprecated)]
        pub use crate::compat::{
            FAREWELL_GRACE, NETWORK_SETTLES, NEWS_LOST_PAUSE, PORCH_BREATHER,
            PORCH_CONNECTIONS_MAX, PORCH_HEAD_BYTES_MAX, PROBE_CONNECTION_LIFE,
            PROBE_DENIED_REPLACED, PROBE_STAGGER, PROBES_EAGER_DOWN, PROBES_EAGER_MOVED,
            PROBES_STAGGERED, SELF_CHECK_FIRST, SELF_CHECK_KNOCKS, SELF_CHECK_TIMEOUT, SLEEP_LOOK,
            STACK_MOVES, UDP_OPEN_AGAIN,
        };
        pub use homing_transport::limits::{
            ADMIT_GRACE, CLOSE_TIMEOUT, DIAL_TIMEOUT, DOOR_CLOSE_TIMEOUT, EVENTS_MAX, EXPEL_GRACE,
            FORWARDER_IDLE, FORWARDER_QUEUE_BYTES, HANDSHAKE_TIMEOUT, HANDSHAKES_MAX,
            HANDSHAKES_UNCHECKED_MAX, LEARNT_RELAYS_MAX, LINK_QUEUE_MESSAGES_MAX,
            LINK_WINDOW_BYTES, MAPPING_TIMEOUT, MTU_V4_MIN, NETLINK_RETRY_DELAY, NETWORK_DEBOUNCE,
            OPENING_PERIOD, PORT_FREE_POLL, PROBE_AGAIN, PROBE_DENIED, PROBE_PERIOD,
            PROBE_PERIOD_IDLE, PROBE_TICK, PROBE_TIMEOUT, PROXY_ACCEPT_BACKOFF,
            PROXY_CONNECTIONS_MAX, PROXY_HEAD_BYTES_MAX, PROXY_TIMEOUT, REBIND_DELAY,
            RTT_FIRST_GUESS, SETTLE_TICK, SHOWN_FOR, SLEEP_MIN, STREAM_CHECK_PERIOD,
            STREAM_CONNECT_TIMEOUT, STREAM_CONNECTIONS_MAX, STREAM_OUTAGE_MAX,
            STREAM_PLACE_TIMEOUT, STREAM_REPLY_TIMEOUT, STREAMS_PER_CONNECTION_MAX,
            STREAMS_WINDOW_BYTES, SUPERSEDED_GRACE, SUSPEND_CHECK_PERIOD, WELL_KNOWN_BYTES_MAX,
            WELL_KNOWN_TIMEOUT, WHOIS_ADDRESSES_MAX, WHOIS_TIMEOUT,
        };
    }

    /// Trusted relays and the private aliases that iroh uses for them.
    pub mod relay_book {
        pub use homing_transport::relay_book::RelayBook;
    }

    /// The bearer token that proves a client's identity to a relay with an allow-list.
    pub mod relay_pass {
        pub use homing_transport::relay_pass::{PASS_CHARS_MAX, PassError, RelayPass};
    }

    /// The header and reply that open an application stream on `homing/stream/1`.
    pub mod stream {
        pub use homing_transport::stream::{
            HEADER_BYTES_MAX, IncomingStream, OpenedStream, StreamError, StreamHeader, StreamReply,
        };
    }
}
