//! The table of operations from which the router and `/openapi.json` are generated.

use axum::Router;
use axum::http::Method;
use axum::routing::{MethodRouter, delete, get, post, put};

use super::openapi::{self, SchemaOf, of};
use super::{
    App, ard, card, directory, entities, events, health, heartbeat, ipns, mcp, mesh, metrics,
    owners, page, search, views, witness,
};

pub(super) struct Operation {
    pub(super) method: Method,
    pub(super) path: &'static str,
    pub(super) id: &'static str,
    pub(super) tag: &'static str,
    pub(super) summary: &'static str,
    pub(super) detail: &'static str,
    pub(super) params: Vec<Param>,
    pub(super) body: Vec<(&'static str, SchemaOf)>,
    pub(super) answers: Vec<Answer>,
    more_problems: Vec<u16>,
    route: MethodRouter<App>,
}

#[derive(Clone, Copy)]
pub(super) struct Param {
    pub(super) name: &'static str,
    pub(super) place: &'static str,
    /// The JSON Schema as text.
    pub(super) schema: &'static str,
    pub(super) about: &'static str,
}

/// A response other than a problem document.
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) about: &'static str,
    pub(super) headers: Vec<(&'static str, &'static str)>,
    pub(super) content: Vec<(&'static str, SchemaOf)>,
}

const JSON: &str = "application/json";
const COSE: &str = entities::COSE;

impl Operation {
    fn new(method: Method, path: &'static str, id: &'static str, route: MethodRouter<App>) -> Self {
        let (tag, summary, detail) = ("", "", "");
        let (params, body, answers) = (Vec::new(), Vec::new(), Vec::new());
        let more_problems = Vec::new();
        Self { method, path, id, tag, summary, detail, params, body, answers, more_problems, route }
    }

    fn get(path: &'static str, id: &'static str, route: MethodRouter<App>) -> Self {
        Self::new(Method::GET, path, id, route)
    }

    fn about(mut self, tag: &'static str, summary: &'static str) -> Self {
        (self.tag, self.summary) = (tag, summary);
        self
    }

    fn detail(mut self, detail: &'static str) -> Self {
        self.detail = detail;
        self
    }

    fn params(mut self, params: &[Param]) -> Self {
        self.params.extend_from_slice(params);
        self
    }

    fn takes(mut self, media: &'static str, schema: SchemaOf) -> Self {
        self.body.push((media, schema));
        self
    }

    fn answers(
        mut self,
        status: u16,
        about: &'static str,
        media: &'static str,
        schema: SchemaOf,
    ) -> Self {
        let content = vec![(media, schema)];
        self.answers.push(Answer { status, about, headers: Vec::new(), content });
        self
    }

    /// Adds a media type to the last response.
    fn or(mut self, media: &'static str, schema: SchemaOf) -> Self {
        if let Some(answer) = self.answers.last_mut() {
            answer.content.push((media, schema));
        }
        self
    }

    fn with(mut self, headers: &[(&'static str, &'static str)]) -> Self {
        if let Some(answer) = self.answers.last_mut() {
            answer.headers.extend_from_slice(headers);
        }
        self
    }

    fn unchanged(mut self) -> Self {
        let about = "Not modified";
        self.answers.push(Answer { status: 304, about, headers: Vec::new(), content: Vec::new() });
        self
    }

    fn refuses(mut self, statuses: &[u16]) -> Self {
        self.more_problems.extend_from_slice(statuses);
        self
    }

    /// Returns the common and operation-specific error statuses.
    pub(super) fn problems(&self) -> Vec<u16> {
        let mut all = vec![400, 421, 429, 500, 503, 504];
        if !self.body.is_empty() {
            all.extend([408, 413, 415]);
        }
        all.extend(&self.more_problems);
        all.sort_unstable();
        all.dedup();
        all
    }
}

const fn query(name: &'static str, schema: &'static str, about: &'static str) -> Param {
    Param { name, place: "query", schema, about }
}

const fn segment(name: &'static str, about: &'static str) -> Param {
    Param {
        name,
        place: "path",
        schema: r#"{"type":"string","minLength":1,"maxLength":255}"#,
        about,
    }
}

const ID: Param = segment("id", "A node ID (64 hexadecimal digits), an address (fd…) or a name");
const OWN_ID: Param = segment("id", "The signer's node ID or address");
const NAME: Param = segment("name", "A name: a DNS label");
const IPNS_NAME: Param = segment("name", "An IPNS name: CIDv1 of an Ed25519 key, k51…");
const DELEGATION: Param = Param {
    name: "Homing-Delegation",
    place: "header",
    schema: r#"{"type":"string","maxLength":1400}"#,
    about: "The identity's delegation of the log's key, base64; needed once per log",
};
const LIMIT: Param =
    query("limit", r#"{"type":"integer","minimum":1,"maximum":200}"#, "Page size (default 50)");
const WORDS: Param = query(
    "limit",
    r#"{"type":"integer","minimum":1,"maximum":1000}"#,
    "Maximum number of items (default 100)",
);
const CURSOR: Param = query(
    "cursor",
    r#"{"type":"string","maxLength":400}"#,
    "The cursor returned with the previous page",
);
const WORD_LIST: &str = r#"{"type":"string","minLength":1,"maxLength":1024}"#;
const FILTERS: [Param; 9] = [
    query("category", r#"{"type":"string","minLength":1,"maxLength":128}"#, "Required category"),
    query("tags", WORD_LIST, "All of these tags, separated by commas"),
    query("skills", WORD_LIST, "All of these skills, separated by commas"),
    query("services", WORD_LIST, "All of these services, separated by commas"),
    query("protocols", WORD_LIST, "One of these protocols, separated by commas"),
    query("type", r#"{"type":"string","enum":["agent","service"]}"#, "Required entity type"),
    query(
        "status",
        r#"{"type":"string","enum":["active","inactive","expired","withdrawn"]}"#,
        "Required status (default: active or inactive)",
    ),
    query(
        "owner",
        r#"{"type":"string","pattern":"^[0-9a-f]{64}$"}"#,
        "Node ID of the verified owner",
    ),
    query(
        "fleet",
        r#"{"type":"string","pattern":"^[0-9a-f]{64}$"}"#,
        "Fleet ID; matches only verified members",
    ),
];
const DELETED: Param = query(
    "include_deleted",
    r#"{"type":"boolean"}"#,
    "Also the servers that are gone, with the status `deleted`; `updated_since` implies it",
);
const ETAG: (&str, &str) = ("ETag", "For If-None-Match");

pub(super) fn operations() -> Vec<Operation> {
    [entity_operations(), search_operations(), registry_operations(), other_formats()]
        .into_iter()
        .flatten()
        .collect()
}

fn entity_operations() -> Vec<Operation> {
    let change = [409, 410, 422, 507];
    let entity: SchemaOf = of::<views::EntityView>;
    let body: SchemaOf = of::<entities::RegistrationBody>;
    vec![
        Operation::new(Method::POST, "/v1/entities", "register", post(entities::register))
            .about("entities", "Registers an agent, or renews it")
            .detail(
                "The body is the signed record. An included card must match the SHA-256 in the \
                 record. The response is sent once the record is stored durably.",
            )
            .takes(COSE, openapi::bytes)
            .takes(entities::BINARY, openapi::bytes)
            .takes(JSON, body)
            .answers(201, "The first record of this identity", JSON, entity)
            .with(&[("Location", "URL of the entity"), ETAG])
            .answers(200, "The record replaced an older one or was already stored", JSON, entity)
            .with(&[("Location", "URL of the entity"), ETAG])
            .refuses(&change),
        Operation::get("/v1/entities", "list", get(entities::list))
            .about("entities", "Lists agents in the order of registration")
            .params(&[LIMIT, CURSOR])
            .params(&FILTERS)
            .answers(200, "One page", JSON, of::<views::EntityPage>),
        Operation::get("/v1/entities/{id}", "read", get(entities::read))
            .about("entities", "Finds an agent")
            .detail(
                "Checks the local database, then neighbours, gossip and the DHT. With `Accept: \
                 application/cose`, returns only the signed record.",
            )
            .params(&[ID, query("local", r#"{"type":"boolean"}"#, "Skip the network lookup")])
            .answers(200, "The agent", JSON, of::<views::FoundEntity>)
            .or(COSE, openapi::bytes)
            .with(&[
                ETAG,
                ("Cache-Control", "At most 5 s, and never past the record's expiry"),
                ("Homing-Layer", "The lookup layer that found the record"),
                ("Server-Timing", "Time spent in each layer queried"),
            ])
            .unchanged()
            .refuses(&[404, 406, 409, 410]),
        Operation::new(Method::PUT, "/v1/entities/{id}", "replace", put(entities::replace))
            .about("entities", "Renews an agent's record")
            .params(&[OWN_ID])
            .takes(COSE, openapi::bytes)
            .takes(entities::BINARY, openapi::bytes)
            .takes(JSON, body)
            .answers(201, "The first record of this identity", JSON, entity)
            .answers(200, "The record replaced an older one or was already stored", JSON, entity)
            .refuses(&change),
        Operation::new(Method::DELETE, "/v1/entities/{id}", "withdraw", delete(entities::withdraw))
            .about("entities", "Withdraws an agent")
            .detail(
                "The body is a record with the withdrawn flag and a higher sequence, signed by \
                 the agent.",
            )
            .params(&[OWN_ID])
            .takes(COSE, openapi::bytes)
            .takes(entities::BINARY, openapi::bytes)
            .takes(JSON, body)
            .answers(201, "The agent was unknown; a tombstone was stored", JSON, entity)
            .answers(200, "Withdrawn", JSON, entity)
            .refuses(&change),
        Operation::get("/v1/entities/{id}/card", "card", get(card::read))
            .about("entities", "Returns the agent's card unmodified")
            .params(&[ID])
            .answers(200, "The card", JSON, openapi::object)
            .with(&[ETAG, ("Homing-Card-Signature", "verified, unsigned, invalid or unknown_key")])
            .unchanged()
            .refuses(&[404, 409, 410, 502]),
        Operation::get("/v1/entities/{id}/history", "history", get(entities::history))
            .about("entities", "Lists current and earlier records, newest first")
            .params(&[ID, LIMIT, CURSOR])
            .answers(200, "One page", JSON, of::<views::HistoryPage>)
            .refuses(&[404, 409]),
        Operation::new(
            Method::POST,
            "/v1/entities/{id}/heartbeat",
            "heartbeat",
            post(heartbeat::beat),
        )
        .about("entities", "Records a heartbeat")
        .detail(
            "The body is a heartbeat signed by the agent, with a timestamp later than the \
                 previous one and within 60 s of this registry's clock.",
        )
        .params(&[OWN_ID])
        .takes(COSE, openapi::bytes)
        .takes(entities::BINARY, openapi::bytes)
        .answers(200, "Accepted", JSON, of::<heartbeat::HeartbeatView>)
        .refuses(&[404, 409, 410, 422, 507]),
    ]
}

fn search_operations() -> Vec<Operation> {
    let words: SchemaOf = of::<directory::WordsView>;
    vec![
        Operation::new(Method::POST, "/v1/search", "search", post(search::search))
            .about("finding", "Searches agents")
            .detail(
                "With `federated`, other registries are queried in parallel. Their results are \
                 verified locally, and `peers` reports those that failed.",
            )
            .takes(JSON, of::<search::SearchBody>)
            .answers(200, "Results in order of relevance", JSON, of::<search::HitsView>),
        Operation::get("/v1/categories", "categories", get(directory::categories))
            .about("finding", "Categories of active agents, most frequent first")
            .params(&[WORDS])
            .answers(200, "The list", JSON, words),
        Operation::get("/v1/tags", "tags", get(directory::tags))
            .about("finding", "Tags of active agents, most frequent first")
            .params(&[WORDS])
            .answers(200, "The list", JSON, words),
        Operation::get("/v1/names/{name}", "name", get(directory::name))
            .about("finding", "Lists the agents that claim a name")
            .params(&[NAME])
            .answers(200, "Its claimants", JSON, of::<directory::NameView>),
        Operation::get("/v1/resolve/{owner}/{agent}", "resolve", get(owners::resolve))
            .about("finding", "Finds an agent by owner and name")
            .params(&[
                segment("owner", "A node ID, an address, or the name of an identity"),
                segment("agent", "The agent's name"),
            ])
            .answers(200, "The agent and the proof", JSON, of::<owners::OwnedView>)
            .refuses(&[404, 409]),
        Operation::get("/v1/events", "events", get(events::stream))
            .about("finding", "Streams changes as server-sent events")
            .detail(
                "Resumes after `Last-Event-ID` or `after`. The event types are `registered`, \
                 `updated`, `withdrawn`, `expired` and `gap`, which means that some changes are no \
                 longer available.",
            )
            .params(&[query(
                "after",
                r#"{"type":"integer","minimum":0}"#,
                "Continue after this number",
            )])
            .answers(200, "The event stream", "text/event-stream", openapi::text),
    ]
}

fn registry_operations() -> Vec<Operation> {
    let ok: SchemaOf = of::<health::HealthView>;
    vec![
        Operation::get("/v1/info", "info", get(directory::info))
            .about("registry", "Describes this registry")
            .answers(200, "Registry information", JSON, of::<directory::InfoView>),
        Operation::get("/v1/network/status", "networkStatus", get(directory::network_status))
            .about("registry", "Returns the status of the registry's node")
            .answers(200, "Node status", JSON, of::<directory::NetworkStatusView>),
        Operation::get("/v1/network/peers", "networkPeers", get(directory::network_peers))
            .about("registry", "Connected peers")
            .answers(200, "The list", JSON, of::<directory::NetworkPeersView>),
        Operation::get("/v1/network/stats", "networkStats", get(directory::network_stats))
            .about("registry", "Registry and network statistics")
            .answers(
                200,
                "Registry and network statistics",
                JSON,
                of::<directory::NetworkStatsView>,
            ),
        Operation::new(Method::POST, mesh::PATH, "mesh", post(mesh::post))
            .about("registry", "Answers a registry that follows this one")
            .detail("Both bodies are CBOR. The reply may wait up to 15 s for a change.")
            .takes(mesh::MEDIA, openapi::bytes)
            .answers(200, "The reply", mesh::MEDIA, openapi::bytes),
        Operation::get("/health", "health", get(health::ready))
            .about("registry", "Checks readiness; an alias of /healthz/ready")
            .answers(200, "The registry is ready", JSON, ok),
        Operation::get("/healthz/live", "live", get(health::live))
            .about("registry", "Checks liveness")
            .answers(200, "The process is running", JSON, ok),
        Operation::get("/healthz/ready", "ready", get(health::ready))
            .about("registry", "Checks readiness")
            .answers(200, "The registry is ready", JSON, ok),
        Operation::get("/metrics", "metrics", get(metrics::read))
            .about("registry", "Counters for Prometheus")
            .answers(200, "Text exposition format 0.0.4", "text/plain", openapi::text),
        Operation::get("/openapi.json", "openapi", get(openapi::read))
            .about("registry", "Returns this OpenAPI document")
            .answers(200, "OpenAPI 3.1", JSON, openapi::object),
        Operation::get("/docs", "docs", get(page::html))
            .about("registry", "Shows the API reference as a web page")
            .answers(200, "A page", "text/html", openapi::text),
        Operation::get("/docs/docs.js", "docsScript", get(page::script))
            .about("registry", "The page's script")
            .answers(200, "A script", "text/javascript", openapi::text),
        Operation::get("/docs/docs.css", "docsStyle", get(page::style))
            .about("registry", "The page's style")
            .answers(200, "A style sheet", "text/css", openapi::text),
    ]
}

fn other_formats() -> Vec<Operation> {
    let server = segment("name", "homing.<node ID>/<name>, with the slash encoded as %2F");
    let text = r#"{"type":"string","maxLength":512}"#;
    vec![
        Operation::get("/.well-known/ai-catalog.json", "aiCatalog", get(ard::catalog))
            .about("ARD", "Lists the registry and its first 100 agents as an AI Catalog")
            .answers(200, "The catalogue", JSON, of::<ard::Catalog>),
        Operation::get("/.well-known/ard.json", "ardManifest", get(ard::catalog))
            .about("ARD", "Returns the same catalogue at the path that newer drafts use")
            .answers(200, "The catalogue", JSON, of::<ard::Catalog>),
        Operation::new(Method::POST, "/search", "ardSearch", post(ard::search))
            .about("ARD", "Searches agents")
            .takes(JSON, of::<ard::ArdSearch>)
            .answers(200, "Results in order of relevance", JSON, of::<ard::ArdResults>),
        Operation::get("/agents", "ardAgents", get(ard::agents))
            .about("ARD", "Lists agents")
            .params(&[
                query(
                    "filter",
                    text,
                    "Terms of the form field = 'value', joined by AND; commas separate \
                     alternatives. Fields: type, tags, capabilities, displayName, publisherId, \
                     createdAfter, updatedAfter",
                ),
                query(
                    "orderBy",
                    text,
                    "createdAt (default), updatedAt or displayName, optionally followed by DESC",
                ),
                query(
                    "pageSize",
                    r#"{"type":"integer","minimum":1,"maximum":100}"#,
                    "Page size (default 20)",
                ),
                query("pageToken", text, "The `pageToken` returned with the previous page"),
            ])
            .answers(200, "One page", JSON, of::<ard::ArdPage>),
        Operation::get("/v0.1/servers", "mcpServers", get(mcp::list))
            .about("MCP registry", "Lists agents that speak MCP at a public URL")
            .params(&[
                CURSOR,
                LIMIT,
                query("search", text, "Part of the server's name"),
                query(
                    "updated_since",
                    r#"{"type":"string","format":"date-time"}"#,
                    "Only servers updated or deleted at or after this time",
                ),
                query("version", text, "`latest`, or exactly this version"),
                DELETED,
            ])
            .answers(200, "One page", JSON, of::<mcp::ServerList>),
        Operation::get("/v0.1/servers/{name}/versions", "mcpVersions", get(mcp::versions))
            .about(
                "MCP registry",
                "Lists the versions of a server that share its current card, newest first",
            )
            .params(&[server, DELETED])
            .answers(200, "The list", JSON, of::<mcp::ServerList>)
            .refuses(&[404]),
        Operation::get(
            "/v0.1/servers/{name}/versions/{version}",
            "mcpVersion",
            get(mcp::one_version),
        )
        .about("MCP registry", "One version of a server")
        .params(&[server, segment("version", "`latest`, or one of the listed versions"), DELETED])
        .answers(200, "The server", JSON, of::<mcp::ServerResponse>)
        .refuses(&[404]),
        Operation::get("/routing/v1/ipns/{name}", "ipnsRecord", get(ipns::read))
            .about("IPFS delegated routing", "Returns the newest record of an IPNS name")
            .detail(
                "Checks the database, the node and the DHT. The registry verifies the record, but \
                 clients should also verify it against the name.",
            )
            .params(&[IPNS_NAME])
            .answers(
                200,
                "The record, or plain text if none was found",
                ipns::IPNS_RECORD,
                openapi::bytes,
            )
            .or("text/plain", openapi::text)
            .with(&[
                ETAG,
                ("Cache-Control", "The record's TTL (60 s if zero), capped at its expiry"),
                ("Expires", "The record's expiry time"),
            ])
            .unchanged()
            .refuses(&[404, 406]),
        Operation::new(Method::PUT, "/routing/v1/ipns/{name}", "putIpnsRecord", put(ipns::write))
            .about("IPFS delegated routing", "Publishes an IPNS record")
            .detail(
                "Stores the record here and in the DHT. It must be signed by the name's key and must not be \
                 older than the current record.",
            )
            .params(&[IPNS_NAME])
            .takes(ipns::IPNS_RECORD, openapi::bytes)
            .answers(200, "Accepted", "text/plain", openapi::text)
            .refuses(&[406, 409]),
        Operation::new(
            Method::POST,
            "/add-checkpoint",
            "addCheckpoint",
            post(witness::add_checkpoint),
        )
        .about(
            "Audit logs",
            "Cosigns a checkpoint of a listed agent's audit log (C2SP tlog-witness)",
        )
        .detail(
            "The body is `old SIZE`, a consistency proof from that size, an empty line and the \
                 signed checkpoint. The checkpoint must be consistent with the last one cosigned \
                 here.",
        )
        .params(&[DELEGATION])
        .takes("text/plain", openapi::text)
        .answers(200, "The signature line (cosignature/v1)", "text/plain", openapi::text)
        .answers(
            409,
            "The size differs; the body has the stored size",
            witness::TREE_SIZE,
            openapi::text,
        )
        .refuses(&[403, 404, 422]),
    ]
}

/// Returns all path templates.
pub(super) fn paths() -> Vec<&'static str> {
    operations().iter().map(|o| o.path).collect()
}

pub(super) fn router() -> Router<App> {
    operations().into_iter().fold(Router::new(), |router, o| router.route(o.path, o.route))
}
