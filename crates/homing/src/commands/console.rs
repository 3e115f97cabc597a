//! `homing console`: prints a one-time link to the web console and opens it in a browser.

use std::process::{Command, Stdio};

use clap::Args;
use homing_api::agent::Done;
use homing_api::console::{ConsoleLink, OpenConsole};
use homing_api::operations as op;

use super::{OK, Outcome};
use crate::output;
use crate::render::words;
use crate::session::Session;

/// Open the web console in a browser
#[derive(Args, Debug)]
#[command(after_help = help_text!("console"))]
pub(crate) struct ConsoleArgs {
    /// Name, address or node ID of the peer to show [default: this agent]
    peer: Option<String>,
    /// Print the link without starting a browser
    #[arg(long)]
    no_open: bool,
    /// Forbid changes in this session
    #[arg(long)]
    read_only: bool,
    /// Sign out all browsers and close the port, unless console.listen is set
    #[arg(long, conflicts_with_all = ["peer", "no_open", "read_only"])]
    stop: bool,
}

pub(crate) async fn run(session: &Session, args: ConsoleArgs) -> Outcome {
    let client = session.client()?;
    if args.stop {
        let done: Done = client.post(op::CONSOLE_STOP, &()).await?;
        return session.finish(&done, Vec::new, || "all browsers are signed out\n".to_owned());
    }
    let request = OpenConsole { peer: args.peer, read_only: args.read_only };
    let link: ConsoleLink = client.post(op::CONSOLE, &request).await?;
    session.out.result(&link, || vec![link.url.clone()], || format!("{}\n", link.url));
    if session.out.format.is_json() {
        return Ok(OK);
    }
    let access = if link.read_only { "read-only console" } else { "console" };
    let (agent, left) = (link.agent.label(), words::left(link.expires));
    output::inform(&format!("this link opens the {access} of {agent} once ({left})"));
    if !args.no_open && !start_browser(&link.url) {
        let address = link.url.split('/').nth(2).unwrap_or_default();
        output::inform(
            "no browser was found; to use one on another machine, run this on that machine first:",
        );
        output::inform(&format!("  ssh -N -L {address}:{address} USER@THIS-HOST"));
    }
    Ok(OK)
}

/// Starts `$BROWSER` or the desktop's default browser, and returns whether that worked.
fn start_browser(url: &str) -> bool {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let browsers = match variable("BROWSER") {
        Some(list) => list,
        None if cfg!(target_os = "macos") => "open".to_owned(),
        None if variable("DISPLAY").or(variable("WAYLAND_DISPLAY")).is_some() => "xdg-open".into(),
        None => return false,
    };
    // By convention, this is a list of commands in which `%s` stands for the URL.
    browsers.split(':').any(|line| {
        let mut words = line.split_whitespace().map(|word| word.replace("%s", url));
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).args((!line.contains("%s")).then_some(url));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().is_ok()
    })
}
