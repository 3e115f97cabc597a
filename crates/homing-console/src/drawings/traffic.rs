//! Who calls whom: callers on the left, services and their hosts on the right.
//!
//! A side with many agents has one row for each set of tags, except for the tags that were searched
//! for. Rows that still do not fit share one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use homing_api::call_map::{CallEdge, MapAgent};
use homing_api::words::{count, number};
use homing_base::NodeId;
use maud::{Markup, html};

use super::{Point, legend};
use crate::ui::Tone;
use crate::ui::format::truncate;

/// The rows of one side.
const ROWS_MAX: usize = 16;
/// The height of a row when all are in use. Fewer rows get up to half as much again.
const ROW_HEIGHT: i32 = 44;
const TOP: i32 = 30;
const WIDTH: i32 = 900;
/// Where the lines start and end.
const LEFT: i32 = 190;
const RIGHT: i32 = 680;
/// The places along a line at which its count is tried.
const STOPS: [f64; 9] = [0.5, 0.36, 0.64, 0.24, 0.76, 0.14, 0.86, 0.06, 0.94];

/// How the drawing relates to the rest of its screen.
pub(crate) struct Context<'a> {
    /// The tags whose agents get their own rows.
    pub(crate) opened: &'a [&'a str],
    /// Returns the link that explains a denied edge.
    pub(crate) explain: &'a dyn Fn(&CallEdge) -> String,
    /// Returns the link that searches the map for a text.
    pub(crate) search: &'a dyn Fn(&str) -> String,
}

/// What one row stands for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    is_rest: bool,
    title: String,
    service: String,
    /// Keeps agents with the same name apart.
    agent: Option<NodeId>,
}

/// One side of the drawing.
struct Side {
    /// The rows from top to bottom, each with its number of agents.
    rows: Vec<(Row, usize)>,
    /// The position in `rows` of each edge.
    of_edge: Vec<usize>,
}

/// The heights at which a line starts and ends.
type Ends = (i32, i32);

/// The edges between two rows.
struct Bundle<'e> {
    allowed: u64,
    denied: u64,
    /// The edge with the most denials.
    worst: &'e CallEdge,
}

pub(crate) fn label(agent: &MapAgent) -> String {
    agent.name.clone().unwrap_or_else(|| agent.node_id.fmt_short())
}

pub(crate) fn draw(edges: &[&CallEdge], context: &Context<'_>) -> Markup {
    let Context { opened, explain, search } = *context;
    let mut callers = Side::new(edges, opened, |edge| (&edge.from, ""));
    let mut hosts = Side::new(edges, opened, |edge| (&edge.to, edge.service.as_str()));
    hosts.align_with(&callers);
    callers.align_with(&hosts);
    hosts.align_with(&callers);
    let rows = callers.rows.len().max(hosts.rows.len()) as i32;
    let height = ROW_HEIGHT * (rows * 3 / 2).min(ROWS_MAX as i32);
    let mut bundles = BTreeMap::new();
    for (index, edge) in edges.iter().copied().enumerate() {
        let ends = (callers.of_edge[index], hosts.of_edge[index]);
        let bundle = bundles.entry(ends).or_insert(Bundle { allowed: 0, denied: 0, worst: edge });
        bundle.allowed = bundle.allowed.saturating_add(edge.served).saturating_add(edge.failed);
        bundle.denied = bundle.denied.saturating_add(edge.denied);
        if edge.denied > bundle.worst.denied {
            bundle.worst = edge;
        }
    }
    let busiest = bundles.values().map(|bundle| bundle.allowed).max().unwrap_or(0);
    let mut bundles: Vec<_> = bundles.into_iter().collect();
    bundles.sort_by_key(|(_, bundle)| Reverse((bundle.denied, bundle.allowed)));
    let ends_of = |(from, to): (usize, usize)| (callers.y(from, height), hosts.y(to, height));
    let all: Vec<_> = bundles.iter().map(|(rows, _)| ends_of(*rows)).collect();
    let mut taken = Vec::new();
    let (mut lines, mut denials, mut counts) = (Vec::new(), Vec::new(), Vec::new());
    for ((from, to), bundle) in &bundles {
        let ends = ends_of((*from, *to));
        let others: Vec<_> = all.iter().copied().filter(|other| *other != ends).collect();
        let (caller, host) = (&callers.rows[*from].0, &hosts.rows[*to].0);
        let about = format!("{} to {} {}", caller.title, host.title, host.service);
        if bundle.denied > 0 {
            let about = format!("{about}: {} denied. Explain why", count(bundle.denied, "call"));
            // An allowed line between the same rows stays visible above this one.
            let shift = if bundle.allowed > 0 { 7 } else { 0 };
            let ends = (ends.0 + shift, ends.1 + shift);
            let text = format!("✕ {}", short(bundle.denied));
            denials.push(html! { a.denied.bad href=(explain(bundle.worst)) aria-label=(about) {
                title { (about) }
                path.flow.refused d=(curve(ends)) {}
                (mark(ends, &others, &text, &mut taken))
            } });
        }
        if bundle.allowed > 0 {
            let width = 1.5 + 5.5 * (bundle.allowed as f64).ln() / (busiest.max(100) as f64).ln();
            lines.push(html! { g.info {
                title { (about) ": " (count(bundle.allowed, "call")) " allowed" }
                path.flow d=(curve(ends)) stroke-width=(format!("{width:.1}")) {}
            } });
            counts.push(
                html! { g.info { (mark(ends, &others, &short(bundle.allowed), &mut taken)) } },
            );
        }
    }
    let key =
        [(Tone::Info, "Allowed (wider for more calls)"), (Tone::Bad, "Denied (dashed, with ✕)")];
    html! { figure {
        div.scroll tabindex="0" role="group" aria-label="Who calls whom" {
            svg.drawing.traffic viewBox=(format!("0 0 {WIDTH} {}", TOP + height)) {
                (Point(LEFT - 14, 10).text("note end", "Callers"))
                (Point(RIGHT + 14, 10).text("note start", "Hosts and services"))
                @for shape in lines.iter().chain(denials.iter().rev()).chain(&counts) { (shape) }
                (callers.draw(LEFT, height, search)) (hosts.draw(RIGHT, height, search))
            }
        }
        (legend(&key))
    } }
}

impl Side {
    fn new(edges: &[&CallEdge], opened: &[&str], end: fn(&CallEdge) -> (&MapAgent, &str)) -> Self {
        let ends: Vec<_> = edges.iter().map(|edge| end(edge)).collect();
        let mut groups = BTreeMap::<_, BTreeSet<NodeId>>::new();
        for (agent, name) in &ends {
            groups.entry((&agent.tags, *name)).or_default().insert(agent.node_id);
        }
        let is_crowded = groups.values().map(BTreeSet::len).sum::<usize>() > ROWS_MAX;
        let row = |(agent, name): &(&MapAgent, &str)| {
            let is_opened = agent.tags.iter().any(|tag| opened.contains(&tag.as_str()));
            let is_shared = groups[&(&agent.tags, *name)].len() > 1;
            Row::of(agent, name, is_crowded && is_shared && !is_opened)
        };
        let mut keys: Vec<_> = ends.iter().map(row).collect();
        let mut weights = BTreeMap::<Row, (u64, u64)>::new();
        for (key, edge) in keys.iter().zip(edges) {
            let weight = weights.entry(key.clone()).or_default();
            *weight = (weight.0.saturating_add(edge.denied), weight.1.saturating_add(edge.served));
        }
        if weights.len() > ROWS_MAX {
            let mut ranked: Vec<_> = weights.into_iter().collect();
            ranked.sort_by_key(|(_, weight)| Reverse(*weight));
            ranked.truncate(ROWS_MAX - 1);
            let title = "Others".to_owned();
            let rest = Row { is_rest: true, title, service: String::new(), agent: None };
            for key in keys.iter_mut().filter(|key| ranked.iter().all(|(row, _)| *row != **key)) {
                key.clone_from(&rest);
            }
        }
        let mut agents = BTreeMap::<&Row, BTreeSet<NodeId>>::new();
        for (key, (agent, _)) in keys.iter().zip(&ends) {
            agents.entry(key).or_default().insert(agent.node_id);
        }
        let rows: Vec<_> = agents.into_iter().map(|(row, ids)| (row.clone(), ids.len())).collect();
        let of_edge = keys.iter().map(|key| rows.partition_point(|(row, _)| row < key)).collect();
        Self { rows, of_edge }
    }

    /// Sorts the rows by the mean position of those they are joined to, so that fewer lines cross.
    fn align_with(&mut self, other: &Self) {
        let mut joined = vec![BTreeSet::new(); self.rows.len()];
        for (ours, theirs) in self.of_edge.iter().zip(&other.of_edge) {
            joined[*ours].insert(*theirs);
        }
        let mean = |row: usize| 100 * joined[row].iter().sum::<usize>() / joined[row].len().max(1);
        let mut order: Vec<_> = (0..self.rows.len()).collect();
        order.sort_by_key(|row| (self.rows[*row].0.is_rest, mean(*row)));
        for row in &mut self.of_edge {
            *row = order.iter().position(|old| old == row).unwrap_or_default();
        }
        self.rows = order.into_iter().map(|old| self.rows[old].clone()).collect();
    }

    /// Spreads the rows evenly over the height.
    fn y(&self, index: usize, height: i32) -> i32 {
        TOP + height * (2 * index as i32 + 1) / (2 * self.rows.len() as i32)
    }

    fn draw(&self, x: i32, height: i32, search: &dyn Fn(&str) -> String) -> Markup {
        let (label_x, anchor) = if x == LEFT { (x - 14, "end") } else { (x + 14, "start") };
        html! { @for (index, (row, agents)) in self.rows.iter().enumerate() {
            @let y = self.y(index, height);
            @let size = if row.agent.is_none() { count(agents, "agent") } else { String::new() };
            @let gap = if row.service.is_empty() || size.is_empty() { "" } else { " · " };
            @let note = format!("{}{gap}{size}", truncate(&row.service, 16));
            @let lift = if note.is_empty() { 0 } else { 8 };
            @let shapes = html! {
                title { (row.title) " " (row.service) }
                (Point(x, y).dot("dot", if row.agent.is_none() { 9 } else { 6 }))
                (Point(label_x, y - lift).text(&format!("label {anchor}"), &truncate(&row.title, 21)))
                @if lift > 0 { (Point(label_x, y + lift).text(&format!("note {anchor}"), &note)) }
            };
            g.quiet {
                @if row.is_rest { (shapes) } @else { a href=(search(&row.title)) { (shapes) } }
            }
        } }
    }
}

impl Row {
    fn of(agent: &MapAgent, service: &str, by_tag: bool) -> Self {
        let (title, agent) = if by_tag && !agent.tags.is_empty() {
            (format!("tag:{}", agent.tags.join(" tag:")), None)
        } else {
            (label(agent), Some(agent.node_id))
        };
        Self { is_rest: false, title: printable(&title), service: printable(service), agent }
    }
}

/// Keeps another agent's text from reordering a label, because SVG has no `bdi`.
fn printable(text: &str) -> String {
    let visible = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    text.chars().take(100).map(visible).collect()
}

fn curve((from, to): Ends) -> String {
    let middle = (LEFT + RIGHT) / 2;
    format!("M{LEFT} {from}C{middle} {from} {middle} {to} {RIGHT} {to}")
}

/// Writes a count on a line, at the free place that the other lines cover least. Without a free
/// place, it is left to the table.
fn mark(ends: Ends, others: &[Ends], text: &str, taken: &mut Vec<Point>) -> Markup {
    let at = |(from, to): Ends, t: f64| {
        let across = 1.5 * t * (1.0 - t) + t.powi(3);
        let down = t * t * (3.0 - 2.0 * t);
        let (width, rise) = (f64::from(RIGHT - LEFT), f64::from(to - from));
        Point(LEFT + (across * width) as i32, from + (down * rise) as i32)
    };
    let is_free =
        |p: &Point| taken.iter().all(|q| (p.0 - q.0).abs() > 54 || (p.1 - q.1).abs() > 24);
    let crossings = |t: &f64| {
        let is_near = |other: Ends, t: f64| (at(other, t).1 - at(ends, t).1).abs() < 16;
        others
            .iter()
            .filter(|other| [t - 0.04, *t, t + 0.04].iter().any(|t| is_near(**other, *t)))
            .count()
    };
    let free = STOPS.into_iter().filter(|t| is_free(&at(ends, *t)));
    let Some(point) = free.min_by_key(crossings).map(|t| at(ends, t)) else { return html! {} };
    taken.push(point);
    let half = 8 + 7 * text.chars().count() as i32 / 2;
    html! {
        rect.pill x=(point.0 - half) y=(point.1 - 11) width=(2 * half) height="22" rx="11" {}
        (point.text("toned", text))
    }
}

fn short(calls: u64) -> String {
    match calls {
        0..1_000 => number(calls),
        1_000..1_000_000 => format!("{}k", calls / 1_000),
        _ => format!("{}M", calls / 1_000_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edge(caller: u8, tag: &str, denied: u64) -> CallEdge {
        let agent = |id: u8, name: String, tag: &str| MapAgent {
            node_id: NodeId([id; 32]),
            name: Some(name),
            tags: vec![tag.to_owned()],
        };
        serde_json::from_value(serde_json::json!({
            "from": agent(caller, format!("agent-{caller}"), tag),
            "to": agent(255, "<db>".to_owned(), "db"),
            "service": "5432", "served": 5, "denied": denied, "failed": 0, "total_bytes": 0,
        }))
        .unwrap()
    }

    fn drawn(edges: &[CallEdge], opened: &[&str]) -> String {
        let explain = |edge: &CallEdge| format!("/{}", label(&edge.from));
        let context = Context { opened, explain: &explain, search: &|text| format!("?{text}") };
        draw(&edges.iter().collect::<Vec<_>>(), &context).0
    }

    #[test]
    fn many_callers_share_the_row_of_their_tag_which_links_to_its_worst_edge() {
        let edges: Vec<_> = (0..200).map(|id| edge(id, "worker", u64::from(id == 7))).collect();
        let svg = drawn(&edges, &[]);
        assert!(svg.contains(">tag:worker<") && svg.contains(">200 agents<"), "{svg}");
        assert!(svg.contains(r#"href="/agent-7""#) && svg.contains("&lt;db&gt;"), "{svg}");
        assert!(drawn(&edges[..12], &[]).contains(">agent-11<"));
    }

    #[test]
    fn lines_that_need_not_cross_do_not() {
        let mut edges = [edge(1, "a", 0), edge(2, "a", 0)];
        edges[1].service = "22".to_owned();
        let svg = drawn(&edges, &[]);
        let precedes = |a: &str, b: &str| svg.find(a).unwrap() < svg.find(b).unwrap();
        assert!(precedes(">agent-1<", ">agent-2<") && precedes(">5432<", ">22<"), "{svg}");
    }

    #[test]
    fn rows_that_do_not_fit_are_merged_but_a_denied_one_stays() {
        let edges: Vec<_> =
            (0..99).map(|id| edge(id, &format!("t{id}"), u64::from(id == 98))).collect();
        let svg = drawn(&edges, &[]);
        assert!(svg.contains(">agent-98<") && svg.contains(">84 agents<"), "{svg}");
    }
}
