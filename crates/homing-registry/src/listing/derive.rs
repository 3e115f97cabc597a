//! Derives a size-limited listing from a record and its card.
//!
//! This untrusted text appears in terminals and web pages, so control and bidirectional characters
//! (Unicode TR 9) become spaces. Whitespace is collapsed and long values are truncated.

use homing_types::fleet::Membership;
use homing_types::limits::{TAG_BYTES_MAX, TAGS_MAX as RECORD_TAGS_MAX};
use homing_types::{Address, Name, Record};
use serde_json::{Map, Value};

use super::{EntityKind, Listing, Skill};
use crate::cards::{Card, text_of};
use crate::limits::{
    CATEGORY_CHARS_MAX, PRICING_BYTES_MAX, PROTOCOLS_MAX, SKILLS_MAX, SUMMARY_CHARS_MAX, TAGS_MAX,
    TITLE_CHARS_MAX,
};

const URL_BYTES_MAX: usize = 512;

const _: () = assert!(RECORD_TAGS_MAX <= TAGS_MAX);

impl Listing {
    /// Derives the listing of a record and its optional card.
    ///
    /// The caller sets `owner` after verifying [`Card::owner_proof`].
    #[must_use]
    pub fn of(record: &Record, card: Option<&Card>) -> Self {
        let memberships = Membership::of_record(record);
        // A fleet can give a member another name than the one in its settings.
        let name = memberships.iter().find_map(|it| it.name.as_ref()).or(record.name.as_ref());
        let mut listing = Self {
            title: name
                .map_or_else(|| Address::of(&record.node_id()).to_string(), ToString::to_string),
            ..Self::default()
        };
        add_words(&mut listing.tags, record.tags.iter().map(String::as_str), TAGS_MAX);
        let fleets: Vec<_> = memberships.iter().map(|m| super::fleet_tag(m.fleet())).collect();
        let tags = memberships.iter().flat_map(|m| &m.tags).map(Name::as_str);
        add_words(&mut listing.tags, fleets.iter().map(String::as_str).chain(tags), TAGS_MAX);
        if let Some(card) = card {
            listing.describe(card);
            listing.place(card, &Address::of(&record.node_id()));
            if let Some(params) = card.listing_params() {
                listing.refine(params);
            }
            for skill in card.skills() {
                add_words(&mut listing.tags, texts(skill, "tags"), TAGS_MAX);
            }
            listing.add_agents(card, record);
        }
        listing
    }

    /// Returns the card's MCP endpoint: the listing parameter `mcp_url`, or else an interface with
    /// the binding `MCP`. All other interfaces speak A2A.
    pub(crate) fn mcp_url(card: &Card, own: &Address) -> Option<String> {
        let declared = card.listing_params().map(|params| text_of(params, "mcp_url"));
        let bound = card.interfaces().into_iter().filter(|i| is_mcp(i.binding)).map(|i| i.url);
        declared.into_iter().chain(bound).find_map(|url| web_url(url, own))
    }

    fn describe(&mut self, card: &Card) {
        match clean(card.name(), TITLE_CHARS_MAX) {
            title if title.is_empty() => {}
            title => self.title = title,
        }
        self.summary = clean(card.description(), SUMMARY_CHARS_MAX);
        self.skills = card.skills().map(skill).filter(|s| !s.id.is_empty()).collect();
        self.skills.truncate(SKILLS_MAX);
    }

    /// Lists each further agent of the host as a skill that names its service, before its own skills.
    /// The card can outlast a service, so the record decides which agents there are.
    fn add_agents(&mut self, card: &Card, record: &Record) {
        for agent in card.agents() {
            let service = text_of(agent, "service");
            if !record.services.iter().any(|offered| offered.as_str() == service) {
                continue;
            }
            let own = skill(agent);
            let name = clean(&format!("{} (service {service})", own.name), TITLE_CHARS_MAX);
            self.skills.push(Skill { id: service.to_owned(), name, ..own });
            let skills = agent.get("skills").and_then(Value::as_array).into_iter().flatten();
            for fields in skills.filter_map(Value::as_object) {
                add_words(&mut self.tags, texts(fields, "tags"), TAGS_MAX);
                self.skills.push(skill(fields));
            }
        }
        self.skills.retain(|skill| !skill.id.is_empty());
        self.skills.truncate(SKILLS_MAX);
    }

    fn place(&mut self, card: &Card, own: &Address) {
        let interfaces = card.interfaces();
        let bindings = interfaces.iter().map(|i| i.binding);
        let a2a = interfaces.iter().any(|i| !is_mcp(i.binding)).then_some("a2a");
        let mcp = Self::mcp_url(card, own).map(|_| "mcp");
        add_words(&mut self.protocols, a2a.into_iter().chain(mcp).chain(bindings), PROTOCOLS_MAX);
        self.service_url = interfaces.iter().find_map(|i| web_url(i.url, own));
    }

    /// Applies the parameters of the `urn:homing:listing:1` extension.
    fn refine(&mut self, params: &Map<String, Value>) {
        if text_of(params, "kind") == "service" {
            self.kind = EntityKind::Service;
        }
        self.category = clean(text_of(params, "category"), CATEGORY_CHARS_MAX).to_lowercase();
        add_words(&mut self.tags, texts(params, "tags"), TAGS_MAX);
        add_words(&mut self.protocols, texts(params, "protocols"), PROTOCOLS_MAX);
        let url = text_of(params, "openapi_url");
        self.openapi_url = is_web(url).then(|| url.to_owned());
        let pricing = params.get("pricing").filter(|p| !p.is_null());
        self.pricing = pricing.filter(|p| p.to_string().len() <= PRICING_BYTES_MAX).cloned();
    }
}

fn skill(fields: &Map<String, Value>) -> Skill {
    let mut tags = Vec::new();
    add_words(&mut tags, texts(fields, "tags"), TAGS_MAX);
    Skill {
        id: clean(text_of(fields, "id"), TITLE_CHARS_MAX),
        name: clean(text_of(fields, "name"), TITLE_CHARS_MAX),
        description: clean(text_of(fields, "description"), SUMMARY_CHARS_MAX),
        tags,
    }
}

fn texts<'c>(fields: &'c Map<String, Value>, key: &str) -> impl Iterator<Item = &'c str> {
    fields.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

/// Appends unique lower-case words within the tag size limit, up to `max` in total.
fn add_words<'w>(list: &mut Vec<String>, words: impl Iterator<Item = &'w str>, max: usize) {
    for word in words {
        if list.len() >= max {
            return;
        }
        let word = clean(word, TAG_BYTES_MAX).to_lowercase();
        if !word.is_empty() && word.len() <= TAG_BYTES_MAX && !list.contains(&word) {
            list.push(word);
        }
    }
}

/// Sanitises text to a single line of at most `max` characters.
fn clean(text: &str, max: usize) -> String {
    let is_mark = |c: char| matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let mut line = String::new();
    for word in text.split(|c: char| c.is_whitespace() || c.is_control() || is_mark(c)) {
        if word.is_empty() {
            continue;
        }
        if !line.is_empty() {
            line.push(' ');
        }
        line.push_str(word);
        if line.len() > 4 * max {
            break;
        }
    }
    let mut cut: String = line.chars().take(max).collect();
    cut.truncate(cut.trim_end().len());
    cut
}

fn is_mcp(binding: &str) -> bool {
    binding.eq_ignore_ascii_case("mcp")
}

fn is_web(text: &str) -> bool {
    let parsed = url::Url::parse(text).ok().filter(|_| text.len() <= URL_BYTES_MAX);
    parsed.is_some_and(|u| matches!(u.scheme(), "http" | "https") && u.username().is_empty())
}

/// Accepts a web URL unless it uses the agent's Homing address, which only daemons can reach.
fn web_url(text: &str, own: &Address) -> Option<String> {
    let url = url::Url::parse(text).ok()?;
    let is_own = matches!(url.host(), Some(url::Host::Ipv6(ip)) if ip == own.ip());
    (is_web(text) && !is_own).then(|| text.to_owned())
}
