//! Lists a host's further A2A agents in the one card that its record names.
//!
//! ```json
//! {"uri": "urn:homing:agents:1", "params": {"agents": [
//!   {"service": "refunds", "name": "Refunds", "description": "…", "skills": […]}]}}
//! ```
//! Each service serves its own card. The published one is that of the service `a2a`, which is the
//! default, or else that of the first agent. Registries and `find` read only that card, so this
//! extension gives them the words of the others.

use homing_types::Service;
use serde_json::{Map, Value, json};

use super::{Card, text_of};

/// The extension whose `params` list the other agents.
pub const AGENTS_URI: &str = "urn:homing:agents:1";
/// The service that callers ask unless they name another.
const DEFAULT_SERVICE: &str = "a2a";

/// What a host publishes.
#[derive(Debug, PartialEq, Eq)]
pub struct Publication {
    /// The text of the card.
    pub text: String,
    /// The services that it cannot list, because that would break its signature.
    pub left_out: Vec<String>,
}

impl Card {
    /// Returns the other agents of its host, as written.
    pub fn agents(&self) -> impl Iterator<Item = &Map<String, Value>> {
        let list = self.extension_params(AGENTS_URI).and_then(|it| it.get("agents")?.as_array());
        list.into_iter().flatten().filter_map(Value::as_object)
    }
}

/// Adds the `card` of a service to what is `published`. `others` are the host's other A2A services.
#[must_use]
pub fn with(published: &Card, service: &Service, card: &Card, others: &[Service]) -> Publication {
    let mut agents = agents_of(published, |name| others.iter().any(|it| it.as_str() == name));
    let is_listed = |it: &Service| agents.iter().any(|agent| agent["service"] == it.as_str());
    let unlisted = others.iter().filter(|it| !is_listed(it));
    // The published card is that of a service which it does not list. But one that was exposed
    // without a card is not listed either, so the published one may still be this service's own.
    let is_own = |owner: &Service| {
        let is_alike =
            owner.as_str() != DEFAULT_SERVICE || published.interfaces() == card.interfaces();
        published.name() == card.name() && is_alike
    };
    let owner = unlisted.min_by_key(|it| it.as_str() != DEFAULT_SERVICE).filter(|it| !is_own(it));
    let main = match owner {
        None => card,
        Some(owner) if service.as_str() == DEFAULT_SERVICE => {
            agents.push(summary(owner, published));
            card
        }
        Some(_) => {
            agents.push(summary(service, card));
            published
        }
    };
    publication(main, agents)
}

/// Takes a service out of what is `published`. Returns `None` if that does not list it.
#[must_use]
pub fn without(published: &Card, service: &Service) -> Option<Publication> {
    let agents = agents_of(published, |name| name != service.as_str());
    (agents.len() < published.agents().count()).then(|| publication(published, agents))
}

fn agents_of(card: &Card, is_kept: impl Fn(&str) -> bool) -> Vec<Value> {
    let kept = card.agents().filter(|agent| is_kept(text_of(agent, "service")));
    kept.cloned().map(Value::Object).collect()
}

fn summary(service: &Service, card: &Card) -> Value {
    json!({
        "service": service, "name": card.name(), "description": card.description(),
        "skills": card.skills().collect::<Vec<_>>(),
    })
}

fn publication(main: &Card, mut agents: Vec<Value>) -> Publication {
    let service_of = |agent: &Value| agent["service"].as_str().unwrap_or_default().to_owned();
    agents.sort_by_key(service_of);
    let is_same = main.agents().eq(agents.iter().filter_map(Value::as_object));
    if is_same || !main.signatures().is_empty() {
        let left_out = agents.iter().filter(|_| !is_same).map(service_of).collect();
        return Publication { text: String::from_utf8_lossy(main.bytes()).into_owned(), left_out };
    }
    let mut card = Value::Object(main.fields().clone());
    if !card["capabilities"].is_object() {
        card["capabilities"] = json!({});
    }
    let extensions = &mut card["capabilities"]["extensions"];
    let mut all = extensions.as_array().cloned().unwrap_or_default();
    all.retain(|extension| extension["uri"] != AGENTS_URI);
    if !agents.is_empty() {
        all.push(json!({ "uri": AGENTS_URI, "params": { "agents": agents } }));
    }
    *extensions = all.into();
    Publication { text: card.to_string(), left_out: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn card(name: &str) -> Card {
        Card::parse(json!({ "name": name, "url": "/" }).to_string().as_bytes()).unwrap()
    }

    /// Exposes a card, and returns the result with the names of its agents.
    fn expose(published: &Card, service: &str, name: &str, others: &[&str]) -> (Card, String) {
        let others: Vec<Service> = others.iter().map(|it| it.parse().unwrap()).collect();
        let new = with(published, &service.parse().unwrap(), &card(name), &others);
        let new = Card::parse(new.text.as_bytes()).unwrap();
        let agent = |it| format!(" {}={}", text_of(it, "service"), text_of(it, "name"));
        let names = new.name().to_owned() + &new.agents().map(agent).collect::<String>();
        (new, names)
    }

    #[test]
    fn the_default_service_or_else_the_first_keeps_the_card() {
        let (two, names) = expose(&card("Billing"), "refunds", "Refunds", &["billing"]);
        assert_eq!(names, "Billing refunds=Refunds");
        assert_eq!(expose(&two, "refunds", "Refunds", &["billing"]).0, two);
        assert_eq!(expose(&two, "billing", "Billing", &["refunds"]).0, two);
        assert_eq!(expose(&two, "billing", "Bills", &["refunds"]).1, "Bills refunds=Refunds");
        let (three, names) = expose(&two, "a2a", "Desk", &["billing", "refunds"]);
        assert_eq!(names, "Desk billing=Billing refunds=Refunds");
        assert_eq!(expose(&three, "copy", "Copy", &["a2a"]).1, "Desk copy=Copy");
        assert_eq!(expose(&card("Desk"), "desk", "Desk", &["a2a"]).0, card("Desk"));
        assert_eq!(expose(&three, "refunds", "Refunds", &[]).0, card("Refunds"));
        let less = without(&three, &"billing".parse().unwrap()).unwrap();
        assert!(!less.text.contains("Billing") && less.text.contains("Refunds"), "{less:?}");
        assert_eq!(without(&three, &"a2a".parse().unwrap()), None);
    }

    #[test]
    fn a_signed_card_stays_as_it_is() {
        let text = r#"{"name": "Desk", "url": "/", "signatures": [{}]}"#;
        let signed = Card::parse(text.as_bytes()).unwrap();
        let others = ["a2a".parse().unwrap()];
        let new = with(&signed, &"refunds".parse().unwrap(), &card("Refunds"), &others);
        assert_eq!(new, Publication { text: text.into(), left_out: vec!["refunds".into()] });
    }
}
