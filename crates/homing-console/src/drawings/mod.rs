//! SVG drawings. Each accompanies a table or list with the same facts.

pub(crate) mod map;
pub(crate) mod merkle;
pub(crate) mod path;
pub(crate) mod ring;
pub(crate) mod timeline;
pub(crate) mod traffic;

use std::f64::consts::TAU;
use std::fmt;

use maud::{Html, html};

use crate::ui::Tone;

/// A position in a drawing.
#[derive(Clone, Copy)]
struct Point(i32, i32);

impl Point {
    /// Returns the point at a fraction of a clockwise turn from the top.
    fn polar(turn: f64, radius: f64) -> Self {
        let (sin, cos) = (turn * TAU).sin_cos();
        Self((sin * radius).round() as i32, (-cos * radius).round() as i32)
    }

    fn dot(self, class: &str, radius: i32) -> Html {
        html! { circle class=(class) cx=(self.0) cy=(self.1) r=(radius) {} }
    }

    fn text(self, class: &str, text: &str) -> Html {
        html! { text class=(class) x=(self.0) y=(self.1) { (text) } }
    }

    /// Draws an agent as a dot with a halo.
    fn node(self, radius: i32) -> Html {
        html! { (self.dot("halo", radius * 2)) (self.dot("dot", radius)) }
    }

    /// Writes a label next to the point, on the side that faces away from the centre.
    fn outer_label(self, text: &str) -> Html {
        match self {
            Self(x, y) if x.abs() * 4 < y.abs() => Self(x, y + 22 * y.signum()).text("label", text),
            Self(x, y) if x < 0 => Self(x - 15, y).text("label end", text),
            Self(x, y) => Self(x + 15, y).text("label start", text),
        }
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0, self.1)
    }
}

fn line(class: &str, path: &str) -> Html {
    html! { path class=(class) d=(path) {} }
}

fn figure(label: &str, view: &str, shapes: Html, key: &[(Tone, &str)]) -> Html {
    html! { figure { svg.drawing viewBox=(view) role="img" aria-label=(label) { (shapes) } (legend(key)) } }
}

fn legend(key: &[(Tone, &str)]) -> Html {
    html! { @if !key.is_empty() { figcaption { @for (tone, text) in key { span.key.(tone) { (text) } } } } }
}
