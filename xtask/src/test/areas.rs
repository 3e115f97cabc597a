//! Reads the table of areas. The table's own header describes the format.

use anyhow::{Context, Result, bail, ensure};

use super::needs::Need;

pub const FILE: &str = "xtask/areas.txt";
/// What a row has in place of a suite if it names a [`Stage`].
pub const STAGE: &str = "stage";

/// Which command runs a test.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    Gate,
    All,
}

/// Tests that are not in a Rust test program.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Browser,
    DocTests,
    MacRules,
    Packages,
    SdkConformance,
    Sdks,
    Sweep,
}

pub const STAGES: [(&str, Stage); 7] = [
    ("browser", Stage::Browser),
    ("doc-tests", Stage::DocTests),
    ("mac-rules", Stage::MacRules),
    ("packages", Stage::Packages),
    ("sdk-conformance", Stage::SdkConformance),
    ("sdks", Stage::Sdks),
    ("sweep", Stage::Sweep),
];

/// The tests of one suite whose names begin alike.
pub struct Row {
    pub line: usize,
    pub area: String,
    pub tier: Tier,
    pub suite: String,
    pub prefix: String,
    pub needs: Vec<Need>,
}

pub fn parse(text: &str) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    let mut area = None;
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.split('#').next().unwrap_or_default().trim();
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            area = Some(name);
        } else if !line.is_empty() {
            rows.push(parse_row(number, area, line).with_context(|| format!("{FILE}:{number}"))?);
        }
    }
    Ok(rows)
}

fn parse_row(line: usize, area: Option<&str>, text: &str) -> Result<Row> {
    let area = area.context("expected `[AREA]` before the first row")?;
    let mut words = text.split_whitespace().peekable();
    let tier = match words.next() {
        Some("gate") => Tier::Gate,
        Some("all") => Tier::All,
        _ => bail!("a row must begin with `gate` or `all`"),
    };
    let suite = words.next().context("expected a suite, such as `homing/tests`")?;
    let prefix = words.next_if(|word| !word.starts_with('+')).unwrap_or_default();
    let needs = words.map(Need::parse).collect::<Result<Vec<_>>>()?;
    ensure!(
        tier != Tier::Gate || needs.iter().all(|need| need.fits_gate()),
        "a test in the gate must not need root or the release binary"
    );
    Ok(Row { line, area: area.into(), tier, suite: suite.into(), prefix: prefix.into(), needs })
}
