//! `homing logs --service`: what the processes of one service have written.

use homing_api::documents::OutputQuery;
use homing_api::{ApiError, Code, HOMING};
use homing_types::Service;

use super::POLL_INTERVAL;
use super::files::Filter;
use crate::commands::{OK, Outcome};
use crate::output;
use crate::session::Session;

pub(super) async fn print(
    session: &Session,
    service: &Service,
    mut filter: Filter,
    follow: bool,
) -> Outcome {
    let mut query = OutputQuery { service: service.clone(), after_line: None };
    loop {
        let mut lines = session.client()?.service_output(&query).await.map_err(advised)?.lines;
        query.after_line = lines.last().map(|line| line.number).or(query.after_line);
        lines.retain(|line| filter.since.is_none_or(|since| line.at.0 >= since.0));
        for line in &lines[lines.len().saturating_sub(filter.lines)..] {
            if session.out.format.is_json() {
                session.out.line(line);
            } else {
                let text = line.text.replace('\n', "\\n");
                output::print(&format!("{} {} {text}\n", line.at, line.source));
            }
        }

        if !follow {
            break;
        }
        // The limit on lines applies only to the first batch.
        filter.lines = usize::MAX;
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    if query.after_line.is_none() {
        session.out.advise(&format!(
            "note: {service} has no output; Homing sees only that of the commands that it runs"
        ));
    }
    Ok(OK)
}

fn advised(error: ApiError) -> ApiError {
    if error.code != Code::DaemonNotRunning {
        return error;
    }
    error.hint(format!("the output of earlier runs is in the daemon's log: {HOMING} logs"))
}
