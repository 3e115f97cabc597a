//! Periods and moments on a time axis, in one lane per kind.

use homing_api::words::relative;
use homing_types::Wall;
use maud::{Html, html};

use crate::ui::Tone;

/// The height of a lane in pixels. Widths are percentages, so text keeps its size on any screen.
const LANE: usize = 26;

/// A period, or a moment if it has no end.
pub(crate) struct Mark<'a> {
    pub(crate) lane: &'a str,
    pub(crate) tone: Tone,
    pub(crate) start: Wall,
    pub(crate) end: Option<Wall>,
}

/// Draws the time from the first mark to `end`.
pub(crate) fn draw(label: &str, marks: &[Mark<'_>], end: Wall) -> Html {
    let Some(start) = marks.iter().map(|mark| mark.start).min() else { return html! {} };

    // The span is at least a second, because the shares divide by it.
    let span = end.since(start).max(std::time::Duration::from_secs(1));
    let share = |from: Wall, to: Wall| (to.since(from).div_duration_f64(span) * 100.0).min(100.0);
    let percent = |share: f64| format!("{share:.1}%");

    let mut lanes: Vec<_> = marks.iter().map(|mark| mark.lane).collect();
    lanes.sort_unstable();
    lanes.dedup();
    let height = lanes.len() * LANE;

    html! { figure.timeline { svg height=(height + LANE) role="img" aria-label=(label) {
        @for (index, lane) in lanes.iter().enumerate() {
            @let y = index * LANE + LANE / 2;
            text.label.end x="-14" y=(y) { (lane) }
            rect.zone y=(y - 9) width="100%" height="18" rx="5" {}
            @for mark in marks.iter().filter(|mark| mark.lane == *lane) {
                @let x = percent(share(start, mark.start));
                @match mark.end {
                    Some(end) => rect.period.(mark.tone) x=(x) y=(y - 6)
                        width=(percent(share(mark.start, end).max(0.4))) height="12" rx="3" {},
                    None => circle.dot.(mark.tone) cx=(x) cy=(y) r="6" {},
                }
            }
        }
        @for (half, anchor) in [(0, "start"), (1, "middle"), (2, "end")] {
            text.note.(anchor) x={ (half * 50) "%" } y=(height + LANE / 2) {
                (relative(start.after(span / 2 * half).into()))
            }
        }
    } } }
}
