//! The `homing` command-line program.
//!
//! ```text
//! args ──parse──► Command ──run(session)──► commands::* ──Client──► the daemon's local API
//!                                               │
//! stdout ◄── render (table · json · jsonl · name) ──► stderr: errors, hints, progress
//! ```
//!
//! Commands talk to the daemon only through the public API, using [`homing_api::Client`]. They use
//! the node crate directly only to run a node or to work with local files.

/// Includes `help/NAME.txt`: the notes and examples that end a command's help.
macro_rules! help_text {
    ($name:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/help/", $name, ".txt"))
    };
}

mod args;
mod commands;
mod core_dumps;
mod help;
mod json;
mod options;
#[cfg(target_os = "linux")]
mod orphans;
mod output;
mod pipes;
mod render;
mod session;
mod signals;

use std::process::ExitCode;

use homing_home::config::outbound;
use homing_http::{Outbound, Variables};

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    orphans::reap_during(run)
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    run()
}

fn run() -> ExitCode {
    abort_on_panic();
    let cli = match help::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    core_dumps::disable_for(&cli.command);
    commands::config::warn_about_typos();

    let serves = cli.command.serves();
    let session = match session::Session::open(&cli.global, &cli.command) {
        Ok(session) => session,
        Err(error) => return output::fail(&error, cli.global.format()),
    };

    // The commands that start a daemon report a damaged file.
    let variables = outbound::effective(&session.home).unwrap_or_else(|_| Variables::of_process());
    Outbound::new(&variables).install();

    let runtime = match session::runtime(serves) {
        Ok(runtime) => runtime,
        Err(error) => return session.fail(&error),
    };

    let outcome = runtime.block_on(commands::run(&session, cli.command, cli.timeout_scope));
    runtime.block_on(session.note_version_skew());
    homing_content::content::folder::finish_updates();
    // A thread blocked on the terminal must not prevent the process from exiting.
    runtime.shutdown_background();

    if serves && let Err(error) = &outcome {
        commands::last_start::roll_back_in_place(error);
        commands::service::lifecycle::report_failure(error);
    }
    match outcome {
        Ok(code) => ExitCode::from(code),
        Err(error) => session.fail(&error),
    }
}

/// Aborts on panic, as release builds do, so that a failed task cannot leave a half-working daemon.
fn abort_on_panic() {
    let tell = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        tell(panic);
        std::process::abort();
    }));
}
