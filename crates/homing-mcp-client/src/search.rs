//! Ranks tools by the words in their names and descriptions, and in the names of their servers.
//!
//! Models ask in whole phrases, so one matching word is enough, and rare words count most.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use homing_api::tools::{ServerOffer, Tool, ToolList, ToolQuery, ToolServer};
use homing_api::{ApiError, Code};
use homing_types::Mono;
use serde_json::Value;

use crate::limits::{NAME_BYTES_MAX, QUERY_BYTES_MAX, RESPONSE_BYTES_MAX, TEXT_CHARS_MAX};
use crate::names;
use crate::replicas::Server;

/// Words that say nothing about a tool, unless the query has no others.
const FILLERS: [&str; 14] =
    ["a", "an", "and", "for", "from", "i", "in", "is", "my", "of", "on", "the", "to", "with"];
/// A shorter word begins too many others.
const PREFIX_BYTES_MIN: usize = 3;

/// The tools of one server, by name.
pub(crate) struct Listing {
    tools: Vec<Listed>,
    /// Equal for servers with the same tools.
    pub(crate) digest: u64,
    pub(crate) about: About,
}

/// What a server and its host have said besides the tools.
#[derive(Default)]
pub(crate) struct About {
    /// The name that the server gives itself.
    pub(crate) program: String,
    pub(crate) instructions: Option<String>,
    pub(crate) offer: ServerOffer,
    /// Whether it has prompts or resources that it was not asked for.
    pub(crate) lacks_offer: bool,
    pub(crate) is_interchangeable: bool,
    /// When it was listed, if that takes a process of its own.
    pub(crate) started: Option<Mono>,
}

struct Listed {
    name: String,
    description: String,
    /// JSON text, which takes a fraction of the memory of its value.
    definition: String,
    name_words: String,
    other_words: String,
}

impl Listing {
    pub(crate) fn new(definitions: Vec<Value>) -> Self {
        let tools = definitions.into_iter().filter_map(|definition| Listed::new(&definition));
        let by_name: BTreeMap<_, _> = tools.map(|tool| (tool.name.clone(), tool)).collect();
        let mut digest = DefaultHasher::new();
        for tool in by_name.values() {
            tool.definition.hash(&mut digest);
        }
        Self {
            tools: by_name.into_values().collect(),
            digest: digest.finish(),
            about: About::default(),
        }
    }

    pub(crate) fn tool_count(&self) -> usize {
        self.tools.len()
    }
}

impl Listed {
    fn new(definition: &Value) -> Option<Self> {
        let name = definition["name"].as_str().filter(|name| name.len() <= NAME_BYTES_MAX)?;
        let text = |key: &str| cut(definition[key].as_str().unwrap_or_default().trim());
        let description = text("description");
        Some(Self {
            name: name.to_owned(),
            definition: definition.to_string(),
            name_words: indexed(name),
            other_words: indexed(&format!("{} {description}", text("title"))),
            description,
        })
    }

    fn fit(&self, word: &Word) -> f64 {
        word.fit(&self.name_words).max(0.6 * word.fit(&self.other_words))
    }
}

/// Returns the beginning of another party's text.
pub(crate) fn cut(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

/// Splits a text into lower-case words without a plural's `s`.
fn words(text: &str) -> impl Iterator<Item = String> {
    let all = text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    all.map(str::to_lowercase).map(|word| match word.strip_suffix('s') {
        Some(stem) if stem.len() >= PREFIX_BYTES_MIN => stem.to_owned(),
        _ => word,
    })
}

/// Returns the words between spaces. One in camel case is there whole and in parts.
fn indexed(text: &str) -> String {
    let mut parted = String::new();
    for letter in text.chars() {
        if letter.is_uppercase() && parted.ends_with(char::is_lowercase) {
            parted.push(' ');
        }
        parted.push(letter);
    }
    let mut all: Vec<_> = words(text).chain(words(&parted)).collect();
    all.sort();
    all.dedup();
    format!(" {} ", all.join(" "))
}

/// A word of the query, between spaces.
struct Word(String);

impl Word {
    fn fit(&self, indexed: &str) -> f64 {
        // Some scripts have no spaces between their words.
        let part = if self.0.is_ascii() { self.0.trim_end() } else { self.0.trim() };
        if !indexed.contains(part) {
            0.0
        } else if indexed.contains(&self.0) {
            1.0
        } else if self.0.trim().len() >= PREFIX_BYTES_MIN {
            0.5
        } else {
            0.0
        }
    }
}

/// The words that all tools of a server are found by.
struct ServerWords {
    own: String,
    of_hosts: String,
}

impl ServerWords {
    fn new((server, listing): &Server) -> Self {
        let program = listing.as_ref().map_or("", |listing| &listing.about.program);
        let mut own = indexed(&format!("{} {program}", server.service));
        // Nearly every server has these in a name.
        for word in [names::SERVICE, "server"] {
            own = own.replace(&format!(" {word} "), " ");
        }
        let peers = server.hosts.iter().map(|host| host.peer.as_str());
        let peers = peers.chain(server.server.strip_prefix("tag:"));
        let short: Vec<_> = peers.filter_map(|peer| peer.split('.').next()).collect();
        Self { own, of_hosts: indexed(&short.join(" ")) }
    }

    /// Only a whole word finds a member, or else "work" would find all tools of every worker.
    fn fit(&self, word: &Word) -> f64 {
        0.8 * word.fit(&self.own).max(word.fit(&self.of_hosts).floor())
    }
}

struct Hit<'a> {
    server: &'a str,
    server_words: &'a ServerWords,
    tool: &'a Listed,
    score: f64,
    /// Its rank among the hits of its server.
    place: usize,
}

pub(crate) struct Search<'a> {
    query: &'a ToolQuery,
    words: Vec<Word>,
}

impl<'a> Search<'a> {
    pub(crate) fn new(query: &'a ToolQuery) -> Result<Self, ApiError> {
        if query.query.len() > QUERY_BYTES_MAX {
            let message = format!("the query is longer than {QUERY_BYTES_MAX} bytes");
            return Err(ApiError::new(Code::Usage, message).hint("search for a few keywords"));
        }
        let (fillers, others): (Vec<_>, Vec<_>) =
            words(&query.query).partition(|word| FILLERS.contains(&word.as_str()));
        let chosen = if others.is_empty() { fillers } else { others };
        Ok(Self { query, words: chosen.iter().map(|word| Word(format!(" {word} "))).collect() })
    }

    pub(crate) fn run(&self, servers: Vec<Server>) -> ToolList {
        let mut hits = Vec::new();
        let server_words: Vec<_> = servers.iter().map(ServerWords::new).collect();
        for ((server, listing), server_words) in servers.iter().zip(&server_words) {
            let tools = listing.iter().flat_map(|listing| &listing.tools);
            hits.extend(tools.map(|tool| Hit {
                server: &server.server,
                server_words,
                tool,
                score: 0.0,
                place: 0,
            }));
        }

        if !self.words.is_empty() {
            self.score(&mut hits);
            hits.retain(|hit| hit.score > 0.0);
        }

        // Among equal hits the servers take turns, so that a large one crowds out no other.
        for of_server in hits.chunk_by_mut(|a, b| a.server == b.server) {
            of_server.sort_by(|a, b| b.score.total_cmp(&a.score));
            of_server.iter_mut().enumerate().for_each(|(place, hit)| hit.place = place);
        }
        hits.sort_by(|a, b| b.score.total_cmp(&a.score).then(a.place.cmp(&b.place)));

        // Hits that do not fit into the response are still counted in the total.
        let mut list = ToolList { total: hits.len(), ..Default::default() };
        let mut bytes = 0;
        for hit in hits.iter().take(self.query.limit.map_or(usize::MAX, |limit| limit as usize)) {
            let tool = self.describe(hit);
            bytes += serde_json::to_vec(&tool).expect("API types serialise").len();
            if bytes > RESPONSE_BYTES_MAX {
                break;
            }
            list.tools.push(tool);
        }

        if self.words.is_empty() {
            list.tools.sort_by(|a, b| a.server.cmp(&b.server));
        }
        list.servers = servers.into_iter().map(|it| self.describe_server(it, &mut bytes)).collect();
        list
    }

    /// Adds what was asked for, as long as the response has room.
    fn describe_server(&self, (mut server, listing): Server, bytes: &mut usize) -> ToolServer {
        let Some(listing) = listing else { return server };
        let instructions = listing.about.instructions.as_ref().filter(|_| self.query.definitions);
        let offer = self.query.offers.then_some(&listing.about.offer);
        let size = serde_json::to_vec(&(instructions, offer)).expect("API types serialise").len();
        if *bytes + size <= RESPONSE_BYTES_MAX {
            *bytes += size;
            server.instructions = instructions.cloned();
            server.offer = offer.cloned();
        }
        server
    }

    fn score(&self, hits: &mut [Hit<'_>]) {
        let mut weights = 0.0;
        for word in &self.words {
            let fits: Vec<_> =
                hits.iter().map(|hit| hit.tool.fit(word).max(hit.server_words.fit(word))).collect();
            let matching = fits.iter().filter(|fit| **fit > 0.0).count().max(1);
            let weight = (hits.len() as f64 / matching as f64).ln_1p();
            weights += weight;
            hits.iter_mut().zip(fits).for_each(|(hit, fit)| hit.score += weight * fit);
        }
        for hit in hits {
            let is_named = hit.tool.name.eq_ignore_ascii_case(self.query.query.trim());
            hit.score = if is_named { 1.0 } else { 0.9 * hit.score / weights };
        }
    }

    fn describe(&self, hit: &Hit<'_>) -> Tool {
        let mut tool = Tool::default();
        hit.server.clone_into(&mut tool.server);
        tool.name.clone_from(&hit.tool.name);
        tool.description.clone_from(&hit.tool.description);
        tool.score = hit.score;
        if self.query.definitions {
            tool.definition = serde_json::from_str(&hit.tool.definition).ok();
        }
        tool
    }
}

#[cfg(test)]
mod tests {
    use homing_api::tools::ToolHost;
    use homing_types::NodeId;
    use serde_json::json;

    use super::*;

    fn found(text: &str) -> Vec<String> {
        let tool = |name: &str, about: &str| json!({ "name": name, "description": about });
        let large = (0..500).map(|n| tool(&format!("read_{n}"), "Reads a row")).collect();
        let small = vec![
            tool("getWeather", "Reads the forecast for a city. 天气预报"),
            tool("issue", "Opens issues on GitHub"),
            json!({ "name": 7 }),
        ];
        let servers = [("large", large), ("small", small)].map(|(name, tools)| {
            let host = ToolHost::new(NodeId([0; 32]), format!("{name}host.lab"));
            let service = names::service(&format!("{name}base")).unwrap();
            let server = ToolServer::new(name.into(), service, vec![host]);
            (server, Some(Listing::new(tools).into()))
        });
        let query = ToolQuery { query: text.into(), limit: Some(2), ..Default::default() };
        let list = Search::new(&query).unwrap().run(servers.into());
        list.tools.into_iter().map(|tool| tool.name).collect()
    }

    #[test]
    fn rare_words_and_exact_names_come_first() {
        for text in ["read the forecasts", "WEATHER", "getweather", "forec", "预报"] {
            assert_eq!(found(text)[0], "getWeather", "{text}");
        }
        assert_eq!(found("github"), ["issue"]);
        assert_eq!(found("read_49")[0], "read_49");
        assert!(found("a zebra").is_empty());
    }

    #[test]
    fn the_name_of_a_server_or_member_finds_its_tools() {
        assert_eq!(found("SmallBase"), ["getWeather", "issue"]);
        assert_eq!(found("smallhost.lab"), ["getWeather", "issue"]);
        assert!(found("smallho lab").is_empty());
    }

    #[test]
    fn a_large_server_does_not_crowd_out_a_small_one() {
        assert_eq!(found(""), ["read_0", "getWeather"]);
    }
}
