//! Who calls whom: callers on the left, services and their hosts on the right.
//!
//! A side has one row for each set of tags, except for the tags that were searched for. Rows that
//! still do not fit share one. It is drawn in two widths, of which the style sheet shows one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use homing_api::call_map::{CallEdge, MapAgent};
use homing_api::words::{count, number};
use homing_types::NodeId;
use maud::{Html, html};

use super::{Point, legend};
use crate::ui::Tone;
use crate::ui::format::{tagged, truncate};
use crate::ui::peers::label;

/// The rows of one side.
const ROWS_MAX: usize = 16;
/// The height of a row when all are in use. Fewer rows get up to half as much again.
const ROW_HEIGHT: i32 = 44;
const TOP: i32 = 30;
/// The distance between the lines of different outcomes that join the same rows.
const LINE_GAP: i32 = 6;
/// With more lines, counts of served calls would hide them and are left to the table.
const COUNTED_MAX: usize = 24;
const FRAMES: [Frame; 2] = [
    Frame { class: "roomy", width: 900, left: 190, right: 680, label_chars: 21, is_terse: false },
    Frame { class: "compact", width: 340, left: 104, right: 236, label_chars: 10, is_terse: true },
];
/// The places along a line at which its count is tried.
const STOPS: [f64; 9] = [0.5, 0.36, 0.64, 0.24, 0.76, 0.14, 0.86, 0.06, 0.94];

/// The horizontal measures of a drawing.
#[derive(Clone, Copy)]
struct Frame {
    class: &'static str,
    width: i32,
    /// Where the lines start and end.
    left: i32,
    right: i32,
    label_chars: usize,
    /// Whether it leaves the numbers of served calls to the table.
    is_terse: bool,
}

/// How the drawing relates to the rest of its screen.
pub(crate) struct Context<'a> {
    /// The tags whose agents get their own rows.
    pub(crate) opened: &'a [&'a str],
    /// Returns the link that explains a denied edge.
    pub(crate) explain_denial: &'a dyn Fn(&CallEdge) -> String,
    /// Returns the link that explains a failed edge.
    pub(crate) explain_failure: &'a dyn Fn(&CallEdge) -> String,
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

/// What came of calls.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Denied,
    Failed,
    Served,
}

/// The calls with one outcome between two rows.
struct Line {
    outcome: Outcome,
    calls: u64,
    ends: Ends,
    about: String,
    /// The link that explains the edge with the most of these calls, unless they were served.
    explanation: Option<String>,
}

pub(crate) fn draw(edges: &[&CallEdge], context: &Context<'_>) -> Html {
    let mut callers = Side::new(edges, context.opened, |edge| (&edge.from, ""));
    let mut hosts = Side::new(edges, context.opened, |edge| (&edge.to, edge.service.as_str()));

    // Sorting one side changes the best order of the other, so they take turns.
    hosts.align_with(&callers);
    callers.align_with(&hosts);
    hosts.align_with(&callers);

    let rows = callers.rows.len().max(hosts.rows.len()) as i32;
    let height = ROW_HEIGHT * (rows * 3 / 2).min(ROWS_MAX as i32);
    let lines = lines(edges, [&callers, &hosts], height, context);

    let key = [
        (Tone::Info, "Served (wider for more calls)"),
        (Tone::Bad, "Denied (dashed, with ✕)"),
        (Tone::Warn, "Failed (dotted, with !)"),
    ];
    html! { figure {
        div.frames role="group" aria-label="Who calls whom" { @for frame in FRAMES {
            svg.drawing.traffic.(frame.class) viewBox=(format!("0 0 {} {}", frame.width, TOP + height)) {
                (Point(frame.left - 14, 10).text("note end", "Callers"))
                (Point(frame.right + 14, 10).text("note start", "Hosts"))
                (frame.draw(&lines))
                (callers.draw(frame, frame.left, height, context.search))
                (hosts.draw(frame, frame.right, height, context.search))
            }
        } }
        (legend(&key))
    } }
}

/// Bundles the edges into lines, the most urgent first.
fn lines(
    edges: &[&CallEdge],
    [callers, hosts]: [&Side; 2],
    height: i32,
    context: &Context<'_>,
) -> Vec<Line> {
    let mut bundles = BTreeMap::<_, Vec<&CallEdge>>::new();
    for (index, edge) in edges.iter().enumerate() {
        bundles.entry((callers.of_edge[index], hosts.of_edge[index])).or_default().push(edge);
    }

    let mut lines = Vec::new();
    for ((from, to), bundle) in bundles {
        let caller = &callers.rows[from].0;
        let host = &hosts.rows[to].0;

        // A bundle's outcomes run side by side, and the first that has calls takes the middle.
        let mut shifts = [0, LINE_GAP, -LINE_GAP].into_iter();
        for outcome in [Outcome::Served, Outcome::Denied, Outcome::Failed] {
            let calls = bundle.iter().map(|edge| outcome.calls(edge)).fold(0, u64::saturating_add);
            if calls == 0 {
                continue;
            }

            // A line links to only one explanation, so it takes the edge with the most calls.
            let Some(worst) = bundle.iter().max_by_key(|edge| outcome.calls(edge)) else {
                continue;
            };
            let shift = shifts.next().unwrap_or_default();
            let explanation = match outcome {
                Outcome::Denied => Some((context.explain_denial)(worst)),
                Outcome::Failed => Some((context.explain_failure)(worst)),
                Outcome::Served => None,
            };

            let amount = count(calls, "call");
            lines.push(Line {
                outcome,
                calls,
                ends: (callers.y(from, height) + shift, hosts.y(to, height) + shift),
                about: format!("{} to {} {}: {amount}", caller.title, host.title, host.service),
                explanation,
            });
        }
    }

    lines.sort_by_key(|line| (line.outcome == Outcome::Served, Reverse(line.calls)));
    lines
}

impl Outcome {
    fn calls(self, edge: &CallEdge) -> u64 {
        match self {
            Self::Denied => edge.denied,
            Self::Failed => edge.failed,
            Self::Served => edge.served,
        }
    }

    /// Returns its word, its colour and the sign before its counts.
    fn style(self) -> (&'static str, Tone, &'static str) {
        match self {
            Self::Denied => ("denied", Tone::Bad, "✕ "),
            Self::Failed => ("failed", Tone::Warn, "! "),
            Self::Served => ("served", Tone::Info, ""),
        }
    }
}

impl Side {
    fn new(edges: &[&CallEdge], opened: &[&str], end: fn(&CallEdge) -> (&MapAgent, &str)) -> Self {
        let ends: Vec<_> = edges.iter().map(|edge| end(edge)).collect();

        let mut groups = BTreeMap::<_, BTreeSet<NodeId>>::new();
        for (agent, name) in &ends {
            groups.entry((&agent.tags, *name)).or_default().insert(agent.node_id);
        }
        let row = |(agent, name): &(&MapAgent, &str)| {
            let is_opened = agent.tags.iter().any(|tag| opened.contains(&tag.as_str()));
            let is_shared = groups[&(&agent.tags, *name)].len() > 1;
            Row::of(agent, name, is_shared && !is_opened)
        };
        let mut keys: Vec<_> = ends.iter().map(row).collect();

        // If the rows do not fit, those with the most trouble keep theirs, and then the busiest.
        let mut weights = BTreeMap::<Row, (u64, u64)>::new();
        for (key, edge) in keys.iter().zip(edges) {
            let weight = weights.entry(key.clone()).or_default();
            let troubled = edge.denied.saturating_add(edge.failed);
            *weight = (weight.0.saturating_add(troubled), weight.1.saturating_add(edge.served));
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
        // The rows come from an ordered map, so a binary search finds each.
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

    fn draw(&self, frame: Frame, x: i32, height: i32, search: &dyn Fn(&str) -> String) -> Html {
        let (label_x, anchor) = if x == frame.left { (x - 14, "end") } else { (x + 14, "start") };
        html! { @for (index, (row, agents)) in self.rows.iter().enumerate() {
            @let y = self.y(index, height);
            @let note = row.note(*agents, frame);
            @let lift = if note.is_empty() { 0 } else { 8 };
            @let shapes = html! {
                title { (row.title) " " (row.service) }
                (Point(x, y).dot("dot", if row.agent.is_none() { 9 } else { 6 }))
                (Point(label_x, y - lift).text(&format!("label {anchor}"), &truncate(&row.title, frame.label_chars)))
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
            (tagged(&agent.tags), None)
        } else {
            (label(agent), Some(agent.node_id))
        };
        Self { is_rest: false, title: printable(&title), service: printable(service), agent }
    }

    /// Returns the line below the title: the service, and the size of a group.
    fn note(&self, agents: usize, frame: Frame) -> String {
        let service = truncate(&self.service, frame.label_chars - 4);
        match self.agent {
            Some(_) => truncate(&self.service, frame.label_chars),
            None if service.is_empty() => count(agents, "agent"),
            None if frame.is_terse => format!("{service} ({agents})"),
            None => format!("{service} · {}", count(agents, "agent")),
        }
    }
}

/// Keeps another agent's text from reordering a label, because SVG has no `bdi`.
fn printable(text: &str) -> String {
    let visible = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    text.chars().take(100).map(visible).collect()
}

impl Frame {
    /// Draws the lines with the most urgent on top, and all counts above them.
    fn draw(self, lines: &[Line]) -> Html {
        // Widths are relative to at least 100 calls, so that a few calls do not look like many.
        let busiest = lines.iter().map(|line| line.calls).fold(100, u64::max);
        let mut taken = Vec::new();
        let mut curves = Vec::new();
        let mut counts = Vec::new();

        for line in lines {
            let (word, tone, sign) = line.outcome.style();
            let width = 1.5 + 5.5 * (line.calls as f64).ln() / (busiest as f64).ln();
            let about = format!("{} {word}", line.about);
            curves.push(html! { g.(tone) {
                title { (about) }
                path.flow.(word) d=(self.curve(line.ends)) stroke-width=(format!("{width:.1}")) {}
            } });

            if (self.is_terse || lines.len() > COUNTED_MAX) && line.outcome == Outcome::Served {
                continue;
            }
            let others = lines.iter().map(|other| other.ends).filter(|ends| *ends != line.ends);
            let text = format!("{sign}{}", short(line.calls));
            let Some(mark) = self.mark(line.ends, &others.collect::<Vec<_>>(), &text, &mut taken)
            else {
                continue;
            };
            counts.push(html! {
                @if let Some(link) = &line.explanation {
                    a.(word).(tone) href=(link) aria-label={ (about) ". Explain why" } { title { (about) } (mark) }
                } @else { g.(tone) { title { (about) } (mark) } }
            });
        }

        html! { @for shape in curves.iter().rev().chain(&counts) { (shape) } }
    }

    fn curve(self, (from, to): Ends) -> String {
        let Self { left, right, .. } = self;
        let middle = left.midpoint(right);
        format!("M{left} {from}C{middle} {from} {middle} {to} {right} {to}")
    }

    /// Writes a count on a line, at the free place that the other lines cover least. Without a free
    /// place, it is left to the table.
    fn mark(self, ends: Ends, others: &[Ends], text: &str, taken: &mut Vec<Point>) -> Option<Html> {
        let half = 8 + 7 * text.chars().count() as i32 / 2;

        // These are the coordinates of the Bézier curve that `curve` draws.
        let at = |(from, to): Ends, t: f64| {
            let across = 1.5 * t * (1.0 - t) + t.powi(3);
            let down = t * t * (3.0 - 2.0 * t);
            let (width, rise) = (f64::from(self.right - self.left), f64::from(to - from));
            Point(self.left + (across * width) as i32, from + (down * rise) as i32)
        };

        let is_free = |p: &Point| {
            (self.left + half + 9..self.right - half - 9).contains(&p.0)
                && taken.iter().all(|q| (p.0 - q.0).abs() > 54 || (p.1 - q.1).abs() > 24)
        };

        let crossings = |t: &f64| {
            let is_near = |other: Ends, t: f64| (at(other, t).1 - at(ends, t).1).abs() < 16;
            others
                .iter()
                .filter(|other| [t - 0.04, *t, t + 0.04].iter().any(|t| is_near(**other, *t)))
                .count()
        };

        let free = STOPS.into_iter().filter(|t| is_free(&at(ends, *t)));
        let point = at(ends, free.min_by_key(crossings)?);
        taken.push(point);

        Some(html! {
            rect.pill x=(point.0 - half) y=(point.1 - 11) width=(2 * half) height="22" rx="11" {}
            (point.text("toned", text))
        })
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
        let context = Context {
            opened,
            explain_denial: &explain,
            explain_failure: &explain,
            search: &|text| format!("?{text}"),
        };
        draw(&edges.iter().collect::<Vec<_>>(), &context).into_string()
    }

    #[test]
    fn many_callers_share_the_row_of_their_tag_which_links_to_its_worst_edge() {
        let edges: Vec<_> = (0..200).map(|id| edge(id, "worker", u64::from(id == 7))).collect();
        let svg = drawn(&edges, &[]);
        assert!(svg.contains(">tag:worker<") && svg.contains(">200 agents<"), "{svg}");
        assert!(svg.contains(r#"href="/agent-7""#) && svg.contains("&lt;db&gt;"), "{svg}");
        assert!(drawn(&edges[..2], &[]).contains(">tag:worker<"));
        assert!(drawn(&edges[..12], &["worker"]).contains(">agent-11<"));
    }

    #[test]
    fn failed_calls_are_not_drawn_as_served() {
        let svg = drawn(&[CallEdge { served: 0, failed: 3, ..edge(1, "a", 0) }], &[]);
        assert!(svg.contains(">! 3<") && !svg.contains("flow served"), "{svg}");
    }

    #[test]
    fn lines_that_need_not_cross_do_not() {
        let mut edges = [edge(1, "a", 0), edge(2, "b", 0)];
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
