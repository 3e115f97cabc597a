//! Converts the binary's `--help` to man pages: `homing(1)` and one for each top-level command.

use anyhow::Result;
use serde::Deserialize;

/// Runs the binary with the given arguments and returns its output.
type Homing<'a> = &'a dyn Fn(&[&str]) -> Result<String>;

/// A page of section 1, in roff.
pub struct Page {
    pub name: String,
    pub text: String,
}

#[derive(Deserialize)]
struct Schema {
    commands: Command,
}

#[derive(Deserialize)]
struct Command {
    name: String,
    about: String,
    commands: Vec<Command>,
}

pub fn pages(version: &str, homing: Homing<'_>) -> Result<Vec<Page>> {
    let Schema { commands: top } =
        serde_json::from_str(&homing(&["schema", "commands", "--json"])?)?;
    let page = |name: String, about: &str, body: String, related: &str| {
        let (title, about) = (name.to_uppercase(), escape(about));
        let text = format!(
            ".TH {title} 1 \"\" \"Homing {version}\"\n.nh\n.ad l\n.SH NAME\n{name} \\- {about}\n\
             {body}.SH SEE ALSO\n{related}"
        );
        Page { name, text }
    };
    let mut pages = Vec::new();
    for command in &top.commands {
        let body = describe(command, &[], homing)?;
        pages.push(page(
            format!("homing-{}", command.name),
            &command.about,
            body,
            ".BR homing (1)\n",
        ));
    }
    let related: String = pages.iter().map(|page| format!(".BR {} (1)\n", page.name)).collect();
    pages.push(page(top.name, &top.about, sections(&homing(&["help", "--all"])?, ".SH"), &related));
    Ok(pages)
}

/// Describes a command, followed by its subcommands.
fn describe(command: &Command, parents: &[&str], homing: Homing<'_>) -> Result<String> {
    let words = [parents, &[&command.name]].concat();
    let help = homing(&[&words[..], &["--help"]].concat())?;
    let mut text = match parents {
        [] => sections(&help, ".SH"),
        _ => format!(
            ".SH homing {}\n{}\n{}",
            words.join(" "),
            escape(&command.about),
            sections(&help, ".SS")
        ),
    };
    for subcommand in &command.commands {
        text += &describe(subcommand, &words, homing)?;
    }
    Ok(text)
}

/// Converts the paragraphs after the summary. Global options are left to `homing(1)`.
fn sections(help: &str, heading: &str) -> String {
    let help = help.replace("\nUsage: ", "\nSynopsis:\n");
    let convert = |paragraph: &str| match paragraph.split_once(":\n") {
        Some(("Global options", _)) => String::new(),
        Some((title, body)) if !title.contains([' ', '\n']) => {
            format!("{heading} {}\n.nf\n{}\n.fi\n", title.to_uppercase(), escape(body))
        }
        _ => format!(".PP\n.nf\n{}\n.fi\n", escape(paragraph)),
    };
    help.trim_end().split("\n\n").skip(1).map(convert).collect()
}

/// Escapes text so that it is never read as a request and can be pasted into a shell.
fn escape(text: &str) -> String {
    let character = |c: char| match c {
        '\\' => "\\e".to_owned(),
        '-' => "\\-".to_owned(),
        '\'' => "\\(aq".to_owned(),
        '`' => "\\(ga".to_owned(),
        '~' => "\\(ti".to_owned(),
        c if c.is_ascii() => c.to_string(),
        c => format!("\\[u{:04X}]", u32::from(c)),
    };
    let line = |line: &str| {
        let guard = if line.starts_with('.') { "\\&" } else { "" };
        guard.to_owned() + &line.chars().map(character).collect::<String>()
    };
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    #[test]
    fn help_becomes_sections_with_escaped_text() {
        let help = "Start\n\nUsage: homing up\n\nGlobal options:\n  --json\n\n.cred '-…'\n";
        assert_eq!(
            super::sections(help, ".SH"),
            ".SH SYNOPSIS\n.nf\nhoming up\n.fi\n.PP\n.nf\n\\&.cred \\(aq\\-\\[u2026]\\(aq\n.fi\n"
        );
    }
}
