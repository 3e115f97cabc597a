//! The command line of `cargo xtask test`.

use anyhow::{Result, bail, ensure};

#[derive(Default)]
pub struct Options {
    /// Whether the tests outside the gate run too.
    pub is_all: bool,
    pub with_checks: bool,
    /// The areas to test, or none for all of them.
    pub areas: Vec<String>,
}

impl Options {
    pub fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut is_quick = false;
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--all" => options.is_all = true,
                "--quick" => is_quick = true,
                "--checks" => options.with_checks = true,
                // A missing name is refused like a wrong one, with the list of areas.
                "--area" => options.areas.push(args.next().cloned().unwrap_or_default()),
                _ => match arg.strip_prefix("--area=") {
                    Some(name) => options.areas.push(name.into()),
                    None => bail!("unknown option `{arg}`; use --all, --area NAME or --checks"),
                },
            }
        }
        ensure!(!(is_quick && options.is_all), "--quick and --all cannot be used together");
        Ok(options)
    }
}
